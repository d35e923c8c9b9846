//! Adds the token to a request. A login plugin may have to run for that.

use std::{pin::Pin, sync::Arc};

use hyper::{Request, Response};
use kube::client::{Body, middleware::AuthLayer};
use lock_core::{Result, backend::runtime_shut_down};
use tokio::{runtime::Handle, sync::Mutex};
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::api::unanswered;

/// Returns the request with its token, as the body of a response.
type Authorizing =
    Pin<Box<dyn Future<Output = std::result::Result<Response<Request<Body>>, BoxError>> + Send>>;

/// Lets a refresh of the token outlast the request that began it. A plugin that is slower than the timeout of a
/// request would never give a token otherwise.
pub(super) struct Refresher {
    layer: Arc<AuthLayer>,
    runtime: Handle,
    /// Held by the one task, so requests that are given up leave no queue behind.
    turn: Arc<Mutex<()>>,
}

impl Refresher {
    pub(super) fn new(layer: Arc<AuthLayer>, runtime: Handle) -> Self {
        Self { layer, runtime, turn: Arc::default() }
    }

    /// Returns the request with its token, and sends nothing.
    pub(super) async fn authorize(&self, request: Request<Body>) -> Result<Request<Body>> {
        let turn = self.turn.clone().lock_owned().await;
        let authorizing = self.authorizing(request);
        let task = self.runtime.spawn(async move {
            let _turn = turn;
            authorizing.await
        });
        let authorized = task.await.map_err(|_| runtime_shut_down())?;
        authorized.map(Response::into_body).map_err(|error| unanswered(kube::Error::Service(error)))
    }

    fn authorizing(&self, request: Request<Body>) -> Authorizing {
        let echo = service_fn(|request: Request<Body>| {
            std::future::ready(Ok::<_, BoxError>(Response::new(request)))
        });
        Box::pin(self.layer.layer(echo).oneshot(request))
    }
}
