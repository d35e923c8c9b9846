use async_trait::async_trait;

use crate::{
    Result,
    backend::{Namespace, Scratch},
};

/// Chooses a [`Scratch`] namespace: a named store, which disappears with its last client.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&super::DRIVER, url, |url, id| {
        url.push_path(&format!("scratch-{id}"));
        super::store_name(url)?;
        Ok(NamedStore(id.into()))
    })
}

/// The ID of a store. The rest of its name comes from the URL, and could contain a password.
struct NamedStore(String);

#[async_trait]
impl Namespace for NamedStore {
    fn location(&self) -> String {
        format!("the store in memory whose name ends with scratch-{}", self.0)
    }

    async fn remove(&self) -> Result<Option<String>> {
        Ok(None)
    }
}
