//! Who may use a directory: its owner, its mode and its access control list (ACL).

use std::{fs::Metadata, io, os::unix::fs::MetadataExt, path::Path};

use rustix::{
    fs::{AtFlags, CWD, FileType, StatxAttributes, StatxFlags, lgetxattr, statx},
    io::Errno,
};

/// The permission to reach what is in a directory.
pub(crate) const SEARCH: u32 = 0o1;
/// The permissions to create, rename and remove what is in a directory.
pub(crate) const WRITE: u32 = 0o3;

/// The bit of a directory in which only the owner of a file can remove or rename it.
const STICKY: u32 = 0o1000;
/// The bit of a directory whose new files belong to its group.
const SET_GROUP: u32 = 0o2000;

/// The permissions of a directory or a symbolic link.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) owner: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
    /// The entries of the ACL for users and groups. The group's bits of the mode are then their upper limit.
    pub(crate) acl: Option<Vec<(Grantee, u32)>>,
    /// What is mounted here may also be reached by another path.
    pub(crate) is_mount_point: bool,
}

/// Somebody who has a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grantee {
    User(u32),
    Group(u32),
    Everybody,
}

impl Access {
    pub(crate) fn of(path: &Path, found: &Metadata) -> io::Result<Self> {
        let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
        // Linux tells this since 5.8. Before, only another file system shows a mount.
        let is_mount_point = match status {
            Ok(status) if status.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) => {
                status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
            }
            _ => path.parent().unwrap_or(path).metadata()?.dev() != found.dev(),
        };
        let acl = if found.is_dir() { read_acl(path, found.gid()) } else { None };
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
        FileType::from_raw_mode(self.mode) == FileType::Symlink
    }

    pub(crate) fn is_sticky(&self) -> bool {
        self.mode & STICKY != 0
    }

    /// Returns `true` if this group can create and remove all files, and new files belong to it, too.
    pub(crate) fn is_shared_with(&self, group: u32) -> bool {
        self.group == group && self.mode & (SET_GROUP | STICKY | 0o070) == SET_GROUP | 0o070
    }
}

/// Returns `None` if there is no ACL. One that cannot be read may allow everybody.
fn read_acl(path: &Path, group: u32) -> Option<Vec<(Grantee, u32)>> {
    let mut bytes = [0; 4096];
    let entries = match lgetxattr(path, "system.posix_acl_access", &mut bytes[..]) {
        Err(Errno::NODATA | Errno::NOTSUP) => return None,
        read => read.ok().and_then(|length| parse_acl(&bytes[..length], group)),
    };
    Some(entries.unwrap_or_else(|| vec![(Grantee::Everybody, 0o7)]))
}

/// Parses the format of linux/posix_acl_xattr.h: a version, and for each entry a tag, permissions and a number.
fn parse_acl(bytes: &[u8], group: u32) -> Option<Vec<(Grantee, u32)>> {
    let (entries, []) = bytes.strip_prefix(&[2, 0, 0, 0])?.as_chunks() else { return None };
    let entries = entries.iter().filter_map(|&[tag, _, bits, _, a, b, c, d]| {
        let number = u32::from_le_bytes([a, b, c, d]);
        let grantee = match tag {
            0x02 => Grantee::User(number),
            0x04 => Grantee::Group(group),
            0x08 => Grantee::Group(number),
            // The mode repeats the entries of the owner, the mask and the others.
            _ => return None,
        };
        Some((grantee, bits.into()))
    });
    Some(entries.collect())
}
