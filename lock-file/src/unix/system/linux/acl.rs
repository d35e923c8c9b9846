use std::path::Path;

use rustix::{fs::lgetxattr, io::Errno};

use crate::unix::grantee::Grantee;

/// Reads a directory's ACL, or returns `None` if it has none. An unreadable ACL is assumed to allow everybody.
pub(crate) fn acl(path: &Path, group: u32) -> Option<Vec<(Grantee, u32)>> {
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
            // Skip the entries for the owner, the mask and all other users, because the mode contains the same
            // permissions.
            _ => return None,
        };
        Some((grantee, bits.into()))
    });
    Some(entries.collect())
}
