use std::{fs, io, path::PathBuf};

use async_trait::async_trait;
use lock_core::{
    Error, ErrorKind, Result,
    backend::{Namespace, Scratch, runtime_shut_down},
};
use tokio::task::spawn_blocking;

use crate::FileOptions;

/// Chooses a [`Scratch`] namespace: a directory inside the URL's directory.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        FileOptions::from_url(url.clone())?;
        url.push_path(&format!("polylock-scratch-{id}"));
        // With `group`, the directory would have to exist already, so create a private one. That needs `trust_users`,
        // because the group can write to the parent.
        if url.take_option("group").is_some() {
            url.set_option("trust_users", "true");
        }
        Ok(Subdirectory(FileOptions::from_url(url.clone())?.directory().into()))
    })
}

struct Subdirectory(PathBuf);

#[async_trait]
impl Namespace for Subdirectory {
    fn location(&self) -> String {
        format!("the directory {}", self.0.display())
    }

    async fn remove(&self) -> Result<Option<String>> {
        let path = self.0.clone();
        // `remove_dir_all` follows no symbolic links, even if the directory itself has been replaced by one.
        match spawn_blocking(|| fs::remove_dir_all(path)).await.map_err(|_| runtime_shut_down())? {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::new(ErrorKind::Unavailable, error.to_string()))
            }
            _ => Ok(None),
        }
    }
}
