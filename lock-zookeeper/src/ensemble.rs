//! Tells one ensemble from another. ZooKeeper has no cluster ID.

use zookeeper_client::{Client, Error};

use crate::keys::Root;

/// What all servers of an ensemble report about the node at the URL's path. No other ensemble has created that node in
/// the same transaction and millisecond, unless it was restored from a backup of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    Created {
        transaction: i64,
        time: i64,
    },
    Missing,
    /// The user may not read the node.
    Hidden,
}

impl Identity {
    pub(crate) async fn read(client: &Client, root: &Root) -> Result<Self, Error> {
        match client.check_stat(root.path().unwrap_or("/")).await {
            Ok(Some(stat)) => Ok(Self::Created { transaction: stat.czxid, time: stat.ctime }),
            Ok(None) => Ok(Self::Missing),
            Err(Error::NoAuth) => Ok(Self::Hidden),
            Err(error) => Err(error),
        }
    }
}

/// Returns `true` if an ensemble's configuration has a line such as `server.1=HOST:2888:3888:participant`.
pub(crate) fn has_host(configuration: &[u8], host: &str) -> bool {
    let text = String::from_utf8_lossy(configuration);
    text.contains(&format!("={host}:")) || text.contains(&format!("=[{host}]:"))
}
