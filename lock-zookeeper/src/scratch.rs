use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Namespace, Scratch, locks_examined},
};
use zookeeper_client::{Client, Error as DriverError};

use crate::{ZookeeperOptions, connection::error};

/// How many requests are in flight at once.
const REQUESTS: usize = 256;

/// Chooses a [`Scratch`] namespace: a node below the URL's path. Removing it needs the permission `DELETE` on that
/// path.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        let rest = url.rest().trim_end_matches('/');
        // No escaped lock name begins with `%s`, so the application never lists the namespace as a lock.
        *url = url.clone().respelled(url.scheme(), &format!("{rest}/%25scratch-{id}"));
        let options = ZookeeperOptions::from_url(url.clone())?;
        Ok(Subtree { path: options.root.path().unwrap_or_default().into(), options })
    })
}

struct Subtree {
    options: ZookeeperOptions,
    path: String,
}

#[async_trait]
impl Namespace for Subtree {
    fn location(&self) -> String {
        format!("the node {}", self.path)
    }

    async fn remove(&self) -> Result<Option<String>> {
        // Use the driver directly, because a backend would create a heartbeat node in the namespace.
        let (connector, servers) = self.options.driver_connector().await?;
        let deleted = async { self.delete(&connector.connect(&servers).await?).await };
        deleted.await.map(|()| None).map_err(|failure| error::from_driver(&failure))
    }
}

impl Subtree {
    /// Lists the tree level by level, and then deletes it in reverse. A session's requests take effect in order.
    async fn delete(&self, client: &Client) -> Result<(), DriverError> {
        let (mut paths, mut listed) = (vec![self.path.clone()], 0);
        client.sync(&self.path).await?;
        while listed < paths.len() {
            let parents = paths[listed..paths.len().min(listed + REQUESTS)].to_vec();
            let lists: Vec<_> = parents.iter().map(|parent| (parent, client.list_children(parent))).collect();
            for (parent, list) in lists {
                let children = allow_missing(list.await)?;
                paths.extend(children.iter().map(|child| format!("{parent}/{child}")));
            }
            listed += parents.len();
            locks_examined(parents.len());
        }
        for chunk in paths.rchunks(REQUESTS) {
            let deletions: Vec<_> = chunk.iter().rev().map(|path| client.delete(path, None)).collect();
            for deletion in deletions {
                allow_missing(deletion.await)?;
            }
            locks_examined(0);
        }
        Ok(())
    }
}

/// Ignores a missing node, because the servers can delete ephemeral nodes and empty containers at any time.
fn allow_missing<T: Default>(answer: Result<T, DriverError>) -> Result<T, DriverError> {
    match answer {
        Err(DriverError::NoNode) => Ok(T::default()),
        other => other,
    }
}
