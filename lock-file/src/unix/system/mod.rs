//! What differs between Linux and macOS.

#[cfg_attr(all(target_os = "linux", not(polylock_portable)), path = "linux/mod.rs")]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), path = "portable.rs")]
mod this;

pub(crate) use self::this::{
    acl, are_tables_complete, boot_id, creation_time, flock_holder, is_mount_point, path_to, unmapped_user,
};
