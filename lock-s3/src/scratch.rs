use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Namespace, Scratch, locks_examined},
};

use crate::{
    S3Options,
    client::{Client, Environment},
    objects::Objects,
};

/// Chooses a [`Scratch`] namespace: a folder below the URL's prefix.
///
/// Removing it needs `s3:ListBucket` and `s3:DeleteObject`. A bucket with versioning keeps the objects' old versions.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        let (prefix, authority) =
            (S3Options::from_url(url.clone())?.keys.prefix, url.authority_after_last_at()?);
        // Stay below the default prefix, because the user's permissions may be limited to it.
        if authority.path.trim_matches('/').is_empty() {
            url.push_path(prefix.as_ref());
        }
        url.push_path(&format!("polylock-scratch-{id}"));
        Ok(Folder { bucket: authority.servers, options: S3Options::from_url(url.clone())? })
    })
}

struct Folder {
    bucket: String,
    options: S3Options,
}

#[async_trait]
impl Namespace for Folder {
    fn location(&self) -> String {
        format!("the objects below s3://{}/{}/", self.bucket, self.options.keys.prefix)
    }

    async fn remove(&self) -> Result<Option<String>> {
        let (objects, folder, mut next) = (self.open().await?, &self.options.keys.prefix, None);
        loop {
            let mut page = objects.list(folder, "", next).await?;
            // The store under test may be faulty, so never delete a listed key that lies outside the folder.
            page.keys.retain(|key| key.prefix_matches(folder));
            objects.delete(&page.keys).await?;
            locks_examined(page.keys.len());
            next = page.next;
            if next.is_none() {
                return Ok(None);
            }
        }
    }
}

impl Folder {
    /// Opens the bucket without the probe, so that cleaning up also works on a store that ignores conditions.
    async fn open(&self) -> Result<Objects> {
        Ok(Client::new(&self.bucket, &self.options, Environment::of_process()).await?.open()?.retrying())
    }
}
