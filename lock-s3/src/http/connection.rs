//! One HTTP/1 connection.
//!
//! An S3 response does not identify its request. A connection therefore carries one request at a time, and is closed if
//! that request is cancelled, or if the server sends extra data after the response.

use std::{io, time::Duration};

use http_body_util::{BodyExt, Limited};
use hyper::{body::Body, client::conn::http1};
use hyper_util::rt::TokioIo;
use lock_core::backend::Moment;
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    time::timeout,
};

/// How long an idle connection may be reused. This exceeds the interval between renewals with the default ttl, but is
/// short enough that firewalls do not forget the connection.
const IDLE: Duration = Duration::from_secs(15);

/// When an idle connection is closed. This is later than [`IDLE`], so that closing cannot interrupt a new request.
const CLOSE_AFTER: Duration = Duration::from_secs(16);

/// A body that announces more bytes than this is downloaded only if the caller reads it.
const LARGE_BODY: u64 = 1 << 20;

/// How many bytes a body of unknown length may have.
const MAX_BODY: usize = 16 << 20;

/// A socket, possibly with TLS or a proxy's tunnel on top.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[derive(Debug)]
pub(super) struct Connection {
    sender: http1::SendRequest<HttpRequestBody>,
    /// When the last response was complete. `None` on a new connection and during a request.
    idle_since: watch::Sender<Option<Moment>>,
}

/// A request that has no complete answer.
pub(super) struct Failure {
    pub(super) cause: io::Error,
    /// The request, if no part of it was sent.
    pub(super) unsent: Option<Box<HttpRequest>>,
}

impl Connection {
    /// Starts the task that reads and writes the stream, on the current runtime.
    pub(super) async fn new(stream: Box<dyn Stream>) -> io::Result<Self> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let (idle_since, activity) = watch::channel(None);
        tokio::spawn(async move {
            tokio::select! {
                // Ignore the driver's result, because a request on a broken connection returns the error itself.
                _ = driver => {}
                Some(()) = until_unused(activity) => {}
            }
        });
        Ok(Self { sender, idle_since })
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.sender.is_closed() && self.idle_since.borrow().is_some_and(|since| Moment::now() < since + IDLE)
    }

    pub(super) async fn send(&mut self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        if self.idle_since.send_replace(None).is_some() {
            // Ignore the error. If the connection is closed, `try_send_request` hands back the unsent request.
            let _ = self.sender.ready().await;
        }
        let response = self.sender.try_send_request(request).await.map_err(|mut error| Failure {
            unsent: error.take_message().map(Box::new),
            cause: io::Error::other(error.into_error()),
        })?;
        let (head, body) = response.into_parts();
        if body.size_hint().lower() > LARGE_BODY {
            let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
            return Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)));
        }
        let body = Limited::new(body, MAX_BODY).collect().await;
        let body = body.map_err(|error| Failure { cause: io::Error::other(error), unsent: None })?;
        self.idle_since.send_replace(Some(Moment::now()));
        Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
    }
}

/// Waits until the connection has been idle for too long. Returns `None` if the [`Connection`] is dropped first, in
/// which case hyper closes the socket by itself.
async fn until_unused(mut idle_since: watch::Receiver<Option<Moment>>) -> Option<()> {
    loop {
        idle_since.wait_for(Option::is_some).await.ok()?;
        let Ok(changed) = timeout(CLOSE_AFTER, idle_since.changed()).await else { return Some(()) };
        changed.ok()?;
    }
}
