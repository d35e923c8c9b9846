//! Notices new credentials in the file from which a URL was read.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::Url;
use crate::{
    Error, Result,
    backend::{
        config::{authority::split_login, stray_password::is_secret},
        runtime_shut_down,
    },
};

/// Makes clients of `url` reread their credentials from the file at `path` for every new connection.
///
/// `url` must be the result of `read(path)`. Errors from `read` are logged, so they must not quote the file's contents.
#[must_use]
pub fn follow_url_file(mut url: Url, path: &Path, read: fn(&Path) -> Result<Url>) -> Url {
    url.file = Some(Arc::new(UrlFile { path: path.into(), read, original: url.clone() }));
    url
}

pub(crate) struct UrlFile {
    path: PathBuf,
    read: fn(&Path) -> Result<Url>,
    original: Url,
}

impl UrlFile {
    /// Rereads the file, and returns its URL if the credentials have changed. Any other change is an error, because
    /// clients on different servers or namespaces could hold the same lock at once.
    pub(crate) async fn changed_url(&self) -> Result<Option<Url>> {
        let (path, read) = (self.path.clone(), self.read);
        let url =
            tokio::task::spawn_blocking(move || read(&path)).await.map_err(|_| runtime_shut_down())??;
        if without_credentials(&url) != without_credentials(&self.original) {
            return Err(Error::invalid_input(format!(
                "the URL file {:?} now names another server, namespace or option; a restart is needed to use it",
                self.path
            )));
        }
        Ok(Some(url).filter(|url| url.with_secrets() != self.original.with_secrets()))
    }
}

/// Hashes a URL without its credentials. Within a process, this tells apart URLs whose masked forms are equal.
#[must_use]
pub fn location_hash(url: &Url) -> u64 {
    let mut hasher = DefaultHasher::new();
    without_credentials(url).hash(&mut hasher);
    hasher.finish()
}

fn without_credentials(url: &Url) -> (&str, &str, Vec<(&str, &str)>) {
    let location = match url.rest.strip_prefix("//") {
        // Split S3 URLs at the last `@`, because `split_login` would take a secret key such as `1/abc` for a port and a
        // path.
        Some(rest) if url.scheme == "s3" => rest.rsplit_once('@').map_or(rest, |(_, location)| location),
        Some(rest) => split_login(rest).1,
        None => &url.rest,
    };
    let mut options: Vec<_> =
        url.options().filter(|(key, _)| !is_secret(key) && *key != "password_file").collect();
    options.sort_unstable();
    (&url.scheme, location, options)
}

impl PartialEq for UrlFile {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
    }
}

impl Eq for UrlFile {}
