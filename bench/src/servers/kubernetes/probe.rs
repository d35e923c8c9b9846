//! Connects to Kubernetes, and describes the server for the report.

use async_trait::async_trait;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Config,
    api::Api,
    config::{KubeConfigOptions, Kubeconfig},
};

use crate::{failure::Result, probe::Probe, results, servers::store, target::Target};

pub(crate) struct Kubernetes(pub(crate) Target);

/// Returns the Lease API for the URL's cluster and namespace, using `kube`'s connection code instead of polylock's.
pub(crate) async fn dial(target: &Target) -> Result<Api<Lease>> {
    store::choose_cryptography();
    let url = target.backend_url()?;
    let options = KubeConfigOptions { context: url.option("context").map(Into::into), ..Default::default() };
    let config = match url.option("kubeconfig") {
        Some(path) => Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &options).await?,
        None if options.context.is_some() => Config::from_kubeconfig(&options).await?,
        None => Config::infer().await?,
    };
    let client = kube::Client::try_from(config)?;
    Ok(match url.rest().trim_matches('/') {
        "" => Api::default_namespaced(client),
        namespace => Api::namespaced(client, namespace),
    })
}

#[async_trait]
impl Probe for Kubernetes {
    async fn describe(&mut self) -> Result<results::Server> {
        // Connect through polylock's backend before anything calls `dial`, whose errors could reveal part of an invalid
        // kubeconfig.
        store::describe(&self.0, "that of its etcd").await
    }
}
