//! Creates the persistent nodes above locks and records.

use std::iter;

use zookeeper_client::{Acl, Acls, Client, CreateMode, Error, Permission};

use super::{Shared, answers::allow_existing};

impl Shared {
    /// Creates the parent node of all locks, and any missing ancestors.
    pub(crate) async fn create_root(&self, client: &Client) -> Result<(), Error> {
        let Some(root) = self.root.path() else { return Ok(()) };
        self.create_parent(client, parent(root)).await?;
        allow_existing(client.create(root, b"", &CreateMode::Persistent.with_acls(self.acls)).await)
    }

    /// Creates a node whose children may belong to different users, and any missing ancestors.
    ///
    /// Every user who may create children of the nearest existing ancestor gets the same permission on the new nodes.
    pub(super) async fn create_parent(&self, client: &Client, path: &str) -> Result<(), Error> {
        let paths = iter::successors(Some(path), |path| (*path != "/").then(|| parent(path)));
        let looks: Vec<_> = paths.map(|path| (path, client.get_acl(path))).collect();
        let (mut missing, mut above) = (Vec::new(), Vec::new());
        for (path, look) in looks {
            match look.await {
                Err(Error::NoNode) => {
                    missing.push(path);
                    continue;
                }
                Ok((acls, _)) => above = acls,
                Err(Error::NoAuth) => {}
                Err(error) => return Err(error),
            }
            break;
        }
        let acls: Vec<_> = self.acls.iter().cloned().chain(above.iter().filter_map(inherited)).collect();
        let mode = CreateMode::Persistent.with_acls(Acls::new(&acls));
        let creations: Vec<_> =
            missing.into_iter().rev().map(|path| client.create(path, b"", &mode)).collect();
        for creation in creations {
            allow_existing(creation.await)?;
        }
        Ok(())
    }
}

/// Returns the path of a node's parent.
pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty()).unwrap_or("/")
}

/// Returns the ACL entry that a new parent inherits from this entry of its ancestor, if any. The entry gains `READ` and
/// `WRITE`, because creating a record also reads and writes the record's parent.
fn inherited(acl: &Acl) -> Option<Acl> {
    // Skip an entry whose password hash is `x`. The servers hide the hashes from users without the permission `ADMIN`.
    let is_hidden = acl.scheme() == "digest" && acl.id().ends_with(":x");
    let permission = acl.permission() | Permission::READ | Permission::WRITE;
    let may_create = acl.permission().has(Permission::CREATE);
    (may_create && !is_hidden).then(|| Acl::new(permission, acl.auth_id().clone()))
}
