//! Makes a `kube::Client` that has the login of `kube`, connections of our own, and no retries.

mod config;
mod connector;
mod files;
mod login;
mod pool;
mod tls;

use std::{
    error::Error as StdError,
    io::{self, IsTerminal},
    iter,
    sync::Arc,
    time::Duration,
};

use kube::{
    Config,
    client::{AuthError, ConfigExt, middleware::AuthLayer},
    config::ExecInteractiveMode,
};
use lock_core::{
    Error, ErrorKind, Result,
    backend::{current_runtime, runtime_shut_down},
};
use secrecy::ExposeSecret;
use tower::{BoxError, Layer, ServiceBuilder, service_fn};

pub(crate) use self::pool::Pool;
use self::{connector::Connector, login::Refresher, tls::Tls};
use crate::{
    KubernetesOptions,
    api::{Allowed, Api},
    options::Given,
};

/// The server, the credentials and the namespace to use.
pub(crate) struct Cluster {
    config: Arc<Config>,
    namespace: String,
    connect_timeout: Duration,
    /// Shared by all clients: the first renewal relies on what the grant has shown.
    allowed: Arc<Allowed>,
}

/// What adds a token to each request, and refreshes it. `None` if the user has only a certificate.
pub(crate) struct Login(Option<Arc<AuthLayer>>);

impl Cluster {
    pub(crate) async fn find(options: &KubernetesOptions) -> Result<Self> {
        let config = match &options.given {
            Some(Given::Config(config)) => Config::clone(config),
            _ => config::find(options.kubeconfig.clone(), options.context.clone()).await?,
        };
        let namespace = options.namespace_or(&config.default_namespace)?;
        Ok(Self {
            config: Arc::new(config),
            namespace,
            connect_timeout: options.connect_timeout,
            allowed: Arc::default(),
        })
    }

    /// Reads the token, or runs the login plugin.
    pub(crate) async fn log_in(&self) -> Result<Login> {
        // `kube` would panic.
        if self
            .config
            .auth_info
            .token
            .as_ref()
            .is_some_and(|token| token.expose_secret().contains(char::is_control))
        {
            return Err(Error::invalid_input(
                "the token in the kubeconfig has a line break or a control character",
            ));
        }
        let config = self.config.clone();
        let layer = blocking(move || {
            let file = config.auth_info.token_file.as_ref().filter(|_| config.auth_info.token.is_none());
            files::check_size(file)?;
            // client-go trims the file, but `kube` does not.
            if let Some(file) = file
                && files::read(file).is_ok_and(|token| token.iter().any(u8::is_ascii_control))
            {
                return Err(Error::invalid_input(format!(
                    "the token file {file:?} has a line break or a control character; write it without a final newline"
                )));
            }
            config.auth_layer().map_err(|error| match error {
                kube::Error::Auth(error) => Error::new(ErrorKind::Denied, login_failure(&error)),
                error => Error::new(ErrorKind::Denied, "could not log in to Kubernetes").with_source(error),
            })
        });
        self.limit_plugin(layer).await.map(|layer| Login(layer.map(Arc::new)))
    }

    pub(crate) async fn connector(&self, login: &Login) -> Result<Arc<Connector>> {
        let plugin_gives_certificate = self.config.auth_info.exec.is_some() && login.0.is_none();
        let tls = self.limit_plugin(Tls::new(self.config.clone(), plugin_gives_certificate)).await?;
        Connector::new(&self.config, tls, self.connect_timeout).map(Arc::new)
    }

    /// Limits the time of what may run the login plugin, unless the plugin may be waiting for a person.
    async fn limit_plugin<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(plugin) = &self.config.auth_info.exec else { return work.await };
        if plugin.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal() {
            return work.await;
        }
        let timeout = self.connect_timeout;
        tokio::time::timeout(timeout, work).await.map_err(|_| {
            let text = format!(
                "the kubeconfig's login plugin has not ended within {timeout:?}; see `connect_timeout`"
            );
            Error::new(ErrorKind::Timeout, text)
        })?
    }

    /// Makes a client whose tasks run on the current runtime.
    pub(crate) fn open(&self, login: &Login, connector: Arc<Connector>) -> Result<Api> {
        let pool = Pool::new(connector, current_runtime()?);
        let headers = self.config.extra_headers_layer().map_err(|e| {
            Error::invalid_input("the user or group to impersonate is not valid").with_source(e)
        })?;
        let (mut layer, base) = (login.0.clone(), self.config.base_uri_layer());
        let refresher = match layer.take_if(|_| self.config.auth_info.exec.is_some()) {
            Some(layer) => Some(Arc::new(Refresher::new(layer, current_runtime()?))),
            None => None,
        };
        let sender = pool.clone();
        let send = service_fn(move |mut request| {
            let (sender, refresher) = (sender.clone(), refresher.clone());
            async move {
                if let Some(refresher) = refresher {
                    request = refresher.authorize(request).await?;
                }
                sender.send(request).await
            }
        });
        let service = ServiceBuilder::new().layer(headers).map_err(BoxError::from).service(send);
        let client = match layer {
            Some(layer) => kube::Client::new(base.layer(layer.layer(service)), &self.namespace),
            None => kube::Client::new(base.layer(service), &self.namespace),
        };
        let mut api = Api::new(client, Some(pool), self.namespace.clone());
        api.allowed = self.allowed.clone();
        Ok(api)
    }
}

/// Describes a failed login without the output, arguments or environment of a plugin, which may be secret.
pub(crate) fn login_failure(error: &AuthError) -> String {
    let cause = match error {
        AuthError::AuthExecRun { status, .. } => {
            format!("the kubeconfig's login plugin has ended with {status}")
        }
        AuthError::AuthExecParse(_) => "the kubeconfig's login plugin has printed no ExecCredential".into(),
        AuthError::AuthExecStart(error) => {
            format!("the kubeconfig's login plugin cannot be started: {error}")
        }
        AuthError::InvalidBearerToken(_) => "the token has a line break or a control character".into(),
        error => error.to_string(),
    };
    format!("could not log in to Kubernetes: {cause}")
}

/// An error and all its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

/// Runs what reads files or starts programs. This may be the thread that renews all locks.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        if error.is_cancelled() {
            return runtime_shut_down();
        }
        Error::new(ErrorKind::Internal, "could not set up the client of Kubernetes").with_source(error)
    })?
}
