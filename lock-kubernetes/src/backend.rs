use std::sync::Arc;

use hyper::{Method, StatusCode};
use lock_core::{Error, ErrorKind, Result, backend::current_runtime};
use lock_document::DocumentBackend;
use serde_json::Value;

use crate::{
    KubernetesOptions,
    access::Access,
    api::Api,
    client::{Cluster, LegacyLogin},
    options::Given,
    store::Leases,
};

/// A backend that keeps locks in the Leases of a Kubernetes namespace.
///
/// `lock-kubernetes/README.md` in the repository lists the backend's guarantees and the permissions that it needs.
#[derive(Clone, Debug)]
pub struct KubernetesBackend(DocumentBackend);

impl KubernetesBackend {
    /// Finds the cluster, logs in, and checks that the API server answers.
    ///
    /// The connections run on the current Tokio runtime.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: there is neither a kubeconfig nor a pod, or the kubeconfig cannot be used.
    /// - [`ErrorKind::Denied`]: the login fails, or a certificate is refused.
    /// - [`ErrorKind::Unavailable`], [`ErrorKind::Timeout`]: the server cannot be reached, or a login plugin hangs.
    /// - [`ErrorKind::NoRuntime`]: there is no Tokio runtime here.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection. A login plugin that has started runs to its end or its timeout.
    ///
    /// ```no_run
    /// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_kubernetes as kubernetes; } }
    /// # async fn f() -> lock_core::Result<()> {
    /// use polylock::backend::kubernetes::{KubernetesBackend, KubernetesOptions};
    ///
    /// let backend = KubernetesBackend::connect(KubernetesOptions::new().namespace("shop")?).await?;
    /// let locks = polylock::Locks::new(backend)?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(options: KubernetesOptions) -> Result<Self> {
        current_runtime()?;
        let store = |api| Leases { api, prefix: options.prefix.clone() };
        // Grants and renewals use different clients, and both need to know which verbs the server has allowed.
        let access = Arc::new(Access::default());
        if let Some(Given::Client(client)) = &options.given {
            let namespace = options.namespace_or(client.default_namespace())?;
            let api = Api::new(client.clone(), None, namespace, access, options.timeout());
            greet(&api, &options).await?;
            return Ok(Self(DocumentBackend::new(store(api), options.store)));
        }
        let cluster = Cluster::find(&options).await?;
        // Each runtime gets its own login. Otherwise a blocked application could hold the mutex around the token that
        // renewals need.
        let (login, background_login) = (cluster.legacy_login().await?, cluster.legacy_login().await?);
        let open = |login: &LegacyLogin| -> Result<Api> {
            let (client, pool) = cluster.open(login)?;
            Ok(Api::new(client, Some(pool), cluster.namespace.clone(), access.clone(), options.timeout()))
        };
        let mut first = Some(open(&login)?);
        if let Some(api) = &first {
            greet(api, &options).await?;
        }
        let next =
            || first.take().map_or_else(|| open(&background_login).inspect(Api::note_login), Ok).map(store);
        DocumentBackend::open(next, options.store).map(Self)
    }
}

/// Checks the address and the credentials.
async fn greet(api: &Api, options: &KubernetesOptions) -> Result<()> {
    if let Some(pool) = &api.pool {
        pool.ready().await?;
    }
    let timeout = options.timeout();
    let answer = tokio::time::timeout(timeout, api.request(Method::GET, "/version", None)).await;
    let answer = answer.map_err(|_| {
        Error::new(
            ErrorKind::Timeout,
            format!(
                "Kubernetes has not answered GET /version within {timeout:?} (the option `connect_timeout`)"
            ),
        )
    })??;
    // Every API server has this path, so a 404 means that the address is wrong. Later, it would count as an outage.
    if answer.status == StatusCode::NOT_FOUND {
        let text = format!("Kubernetes has refused the request: {}", answer.message());
        return Err(Error::new(ErrorKind::Unsupported, text));
    }
    api.parse::<Value>(&answer, "get").map(drop)
}

lock_core::forward_backend!(impl for KubernetesBackend, self => self.0);
