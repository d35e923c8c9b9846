//! Finds the cluster as `kubectl` does.

use std::{env, io, net::IpAddr, path::PathBuf};

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::{
    Config,
    config::{KubeConfigOptions, Kubeconfig, KubeconfigError},
};
use lock_core::{Error, Result};

use super::blocking;

/// Only a kubeconfig that nobody has named may be missing. `Config::infer` turns to the pod's cluster after any
/// error, where a process would lock apart from its peers.
pub(super) async fn find(path: Option<PathBuf>, context: Option<String>) -> Result<Config> {
    let is_named =
        path.is_some() || context.is_some() || env::var_os("KUBECONFIG").is_some_and(|v| !v.is_empty());
    let read = blocking(move || match path.map_or_else(Kubeconfig::read, Kubeconfig::read_from) {
        Err(error) if !is_named && is_missing(&error) => Ok(None),
        read => read.map(Some).map_err(unusable),
    });
    let Some(kubeconfig) = read.await? else { return blocking(of_the_pod).await };

    let clusters = kubeconfig.clusters.iter().filter_map(|named| named.cluster.as_ref());
    let own_proxies: Vec<Uri> =
        clusters.filter_map(|cluster| cluster.proxy_url.as_ref()?.parse().ok()).collect();
    let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(unusable)?;
    // `kube` takes `HTTPS_PROXY` for every server.
    if is_exempt_from_proxies(&config.cluster_url) {
        config.proxy_url.take_if(|proxy| !own_proxies.contains(proxy));
    }
    Ok(config)
}

fn of_the_pod() -> Result<Config> {
    if env::var_os("KUBERNETES_SERVICE_HOST").is_none() {
        return Err(Error::invalid_input(
            "there is no Kubernetes cluster: this is not a pod, and ~/.kube/config does not exist; set KUBECONFIG, or \
             use kubernetes:?kubeconfig=FILE",
        ));
    }
    Config::incluster().map_err(|e| {
        Error::invalid_input(
            "cannot read the pod's service account; set `automountServiceAccountToken: true`",
        )
        .with_source(e)
    })
}

fn is_missing(error: &KubeconfigError) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    matches!(error, KubeconfigError::FindPath)
        || matches!(error, KubeconfigError::ReadConfig(error, _) if matches!(error.kind(), NotFound | NotADirectory))
}

fn is_exempt_from_proxies(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        || Matcher::from_env().intercept(server).is_none()
}

fn unusable(error: KubeconfigError) -> Error {
    Error::invalid_input(match error {
        // The parser's error quotes the file.
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|at| format!(" in line {}", at.line())).unwrap_or_default();
            format!("the kubeconfig is not valid{line}")
        }
        KubeconfigError::ReadConfig(error, path) => format!("cannot read the kubeconfig {path:?}: {error}"),
        KubeconfigError::LoadContext(context) => format!("the kubeconfig has no context {context:?}"),
        KubeconfigError::CurrentContextNotSet => {
            "the kubeconfig has no current context; use kubernetes:?context=NAME".into()
        }
        error => format!("cannot use the kubeconfig: {error}"),
    })
}
