use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Namespace, Scratch},
};

use crate::{MemcachedOptions, connector::Connector};

/// Chooses a [`Scratch`] namespace: a longer key prefix. Its keys cannot be listed, but they all expire.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        let prefix = MemcachedOptions::from_url(url.clone())?.prefix;
        url.set_option("prefix", &format!("{}scratch-{id}:", prefix.as_str()));
        MemcachedOptions::from_url(url.clone()).map(Items)
    })
}

struct Items(MemcachedOptions);

#[async_trait]
impl Namespace for Items {
    fn location(&self) -> String {
        format!("the keys that begin with {}", self.0.prefix.as_str())
    }

    async fn remove(&self) -> Result<Option<String>> {
        Ok(Some(format!(
            "memcached cannot delete by prefix, so {} are left to expire with their leases",
            self.location()
        )))
    }

    async fn free_connections(&self) -> Result<Option<u32>> {
        let (_, stats) = Connector::new(&self.0)?.open().await?;
        let counts = stats.number("max_connections").zip(stats.number("curr_connections"));
        Ok(counts.and_then(|(limit, used)| limit.saturating_sub(used).try_into().ok()))
    }
}
