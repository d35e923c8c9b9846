/// Somebody who has a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grantee {
    #[cfg_attr(any(not(target_os = "linux"), polylock_portable), allow(dead_code, reason = "for ACLs"))]
    User(u32),
    Group(u32),
    Everybody,
}
