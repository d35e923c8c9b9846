//! Who may use a directory: its owner, its mode and its access control list (ACL).

use std::{fs::Metadata, io, os::unix::fs::MetadataExt, path::Path};

use super::{grantee::Grantee, system};

/// The permission bit for accessing the entries of a directory.
pub(crate) const SEARCH: u32 = 0o1;
/// The permission bits for creating, renaming and removing the entries of a directory.
pub(crate) const WRITE: u32 = 0o3;

/// The mask for the file type in a mode (`S_IFMT`), and the type of a symbolic link (`S_IFLNK`).
const KIND: u32 = 0o170_000;
const LINK: u32 = 0o120_000;

/// The sticky bit, which keeps users from removing or renaming each other's files in a directory.
const STICKY: u32 = 0o1000;
/// The setgid bit, which makes new files inherit the directory's group.
const SET_GROUP: u32 = 0o2000;

/// The permissions of a directory or a symbolic link.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) owner: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
    /// The ACL's entries for users and groups. With an ACL, the group bits of the mode act as a mask for these entries.
    pub(crate) acl: Option<Vec<(Grantee, u32)>>,
    /// Whether this is a mount point, whose contents may also be reachable by another path.
    pub(crate) is_mount_point: bool,
}

impl Access {
    pub(crate) fn of(path: &Path, found: &Metadata) -> io::Result<Self> {
        let is_mount_point = match system::is_mount_point(path) {
            Some(is_mount_point) => is_mount_point,
            // If the system cannot tell, a device that differs from the parent's also indicates a mount point.
            None => path.parent().unwrap_or(path).metadata()?.dev() != found.dev(),
        };
        let acl = if found.is_dir() { system::acl(path, found.gid()) } else { None };
        Ok(Self { owner: found.uid(), group: found.gid(), mode: found.mode(), acl, is_mount_point })
    }

    /// Lists who has these permissions, besides the owner.
    pub(crate) fn grantees(&self, wanted: u32) -> Vec<Grantee> {
        let plain = [(Grantee::Group(self.group), 0o7)];
        let limited =
            self.acl.as_deref().unwrap_or(&plain).iter().map(|(to, bits)| (*to, bits & (self.mode >> 3)));
        let all = limited.chain([(Grantee::Everybody, self.mode)]);
        all.filter(|(_, bits)| bits & wanted == wanted).map(|(to, _)| to).collect()
    }

    pub(crate) fn is_link(&self) -> bool {
        self.mode & KIND == LINK
    }

    pub(crate) fn is_sticky(&self) -> bool {
        self.mode & STICKY != 0
    }

    /// Returns `true` if this group can create and remove any file here, and new files inherit the group.
    pub(crate) fn is_shared_with(&self, group: u32) -> bool {
        self.group == group && self.mode & (SET_GROUP | STICKY | 0o070) == SET_GROUP | 0o070
    }
}
