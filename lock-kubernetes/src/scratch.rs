use std::sync::Arc;

use async_trait::async_trait;
use hyper::Method;
use lock_core::{
    Result,
    backend::{Namespace, Scratch, locks_examined},
};

use crate::{
    KubernetesOptions,
    api::Api,
    client::Cluster,
    page::{PAGE, Page},
};

/// Chooses a [`Scratch`] namespace: a longer prefix for the names of Leases, in the URL's Kubernetes namespace. Removing
/// it needs the verbs `list` and `delete`.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        let prefix = format!("{}polylock-scratch-{id}-", url.option("prefix").unwrap_or_default());
        url.set_option("prefix", &prefix);
        KubernetesOptions::from_url(url.clone()).map(PrefixedLeases)
    })
}

struct PrefixedLeases(KubernetesOptions);

#[async_trait]
impl Namespace for PrefixedLeases {
    fn location(&self) -> String {
        format!("the Leases whose names begin with {}", self.0.prefix.as_str())
    }

    async fn remove(&self) -> Result<Option<String>> {
        let cluster = Cluster::find(&self.0).await?;
        let (client, pool) = cluster.open(&cluster.legacy_login().await?)?;
        let api = Api::new(client, Some(pool), cluster.namespace.clone(), Arc::default(), self.0.timeout());
        let (leases, mut next) = (api.leases(), String::new());
        loop {
            let answer =
                api.request(Method::GET, &format!("{leases}?limit={PAGE}&continue={next}"), None).await?;
            let page: Page = api.parse(&answer, "list")?;
            for lease in page.items {
                if lease.name().starts_with(self.0.prefix.as_str()) {
                    let answer =
                        api.request(Method::DELETE, &format!("{leases}/{}", lease.name()), None).await?;
                    if !answer.status.is_success() && !answer.lacks("leases") {
                        return Err(api.refusal(&answer, "delete"));
                    }
                }
                locks_examined(1);
            }
            next = page.metadata.next;
            if next.is_empty() {
                return Ok(None);
            }
        }
    }
}
