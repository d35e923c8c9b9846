//! Follows the path of the lock directory, creates missing directories, and refuses a path that is not safe.

use std::{
    cell::LazyCell,
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File, Metadata, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Component, Path, PathBuf},
};

use lock_core::{Error, Result};
use rustix::process::geteuid;

use super::{
    access::Access,
    advice,
    error::{failed, unusable},
    grantee::Grantee,
    system,
    trust::{Threat, Trust},
    users::Users,
};

/// The maximum number of symbolic links in a path, which matches the limit of Linux.
const MAX_LINKS: usize = 40;

/// Who may use the lock directory besides this user.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sharing {
    pub(crate) group: Option<u32>,
    /// Whether all users who can write to the path are trusted.
    pub(crate) trusts_users: bool,
}

/// A part of the path that another user can replace or write to.
struct Problem {
    path: PathBuf,
    owner: u32,
    threat: Threat,
}

/// Creates the missing directories of a path. Returns an error if another user could write to the lock directory or
/// replace it.
///
/// Nothing is created below an unsafe directory, or if the locks are shared with a group. New directories are synced,
/// because the fencing tokens must survive a power failure.
pub(crate) fn create(path: &Path, sharing: Sharing) -> Result<()> {
    let mut current = PathBuf::from("/");
    let root = fs::metadata(&current).and_then(|found| Access::of(&current, &found));
    let root = root.map_err(|e| failed("examine", &current, e))?;
    let trust = Trust {
        // Also trust the owner of `/`, who is as powerful as root but, in a user namespace, is not user 0.
        users: vec![0, geteuid().as_raw(), root.owner],
        group: sharing.group,
        unmapped: system::unmapped_user().filter(|user| *user == root.owner),
        tables: LazyCell::new(Users::of_machine),
    };
    let mut problems: Vec<Problem> = Vec::new();
    let (mut remaining, mut above, mut entry, mut links) = (components(path), Vec::new(), root, 0);
    loop {
        let is_last = remaining.is_empty() && !entry.is_link();
        if is_last && problems.is_empty() {
            check_is_ours(path, &entry, sharing.group)?;
        }
        let threat = match (sharing.trusts_users, is_last) {
            (true, _) => None,
            (false, true) => trust.threat_at_the_end(&above, &entry),
            (false, false) => trust.threat_on_the_way(&above, &entry),
        };
        if let Some(threat) = threat.filter(|_| problems.iter().all(|known| known.path != current)) {
            problems.push(Problem { path: current.clone(), owner: entry.owner, threat });
        }
        if entry.is_link() {
            links += 1;
            if links > MAX_LINKS {
                return Err(Error::invalid_input(format!("{} has too many symbolic links", path.display())));
            }
            let target = fs::read_link(&current).map_err(|e| failed("read the link", &current, e))?;
            current.pop();
            if target.is_absolute() {
                current = PathBuf::from("/");
                above.truncate(1);
            }
            remaining.extend(components(&target));
        } else {
            above.push(entry.clone());
        }
        let Some(component) = remaining.pop() else { break };
        if component == ".." {
            // The parent is examined again, because it may be the lock directory.
            current.pop();
            above.truncate(above.len().saturating_sub(2));
        } else {
            current.push(component);
        }
        let may_create = problems.is_empty() && sharing.group.is_none();
        let found = match fs::symlink_metadata(&current) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && may_create => create_one(&current),
            found => found,
        };
        entry = match found.and_then(|found| Access::of(&current, &found)) {
            Ok(entry) => entry,
            Err(_) if !problems.is_empty() => break,
            Err(error) => return Err(unusable("create the lock directory", &current, error)),
        };
    }
    match &problems[..] {
        [] => Ok(()),
        [first, ..] => Err(refused(path, sharing, first, &problems)),
    }
}

/// Checks that the lock directory is shared with `group`, or belongs to this user if there is no group.
fn check_is_ours(path: &Path, found: &Access, group: Option<u32>) -> Result<()> {
    let quoted = advice::quoted(path);
    let problem = match group {
        Some(group) if !found.is_shared_with(group) => {
            format!(
                "is not shared with the group {group}; run `chgrp {group} {quoted} && chmod 2770 {quoted}`, \
                 which lets that group change all files in it and shuts other users out"
            )
        }
        None if found.owner != geteuid().as_raw() => format!(
            "belongs to another user ({}); use a directory of your own, which may be a new one in it, or share it \
             with the option `group`. On a volume of your own containers, use {}?trust_users=true",
            found.owner,
            advice::url(&path.join("locks"))
        ),
        _ => return Ok(()),
    };
    Err(Error::invalid_input(format!("the lock directory {} {problem}", path.display())))
}

/// Returns the components of a path in reverse order.
fn components(path: &Path) -> Vec<OsString> {
    let components = path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name),
        Component::ParentDir => Some(OsStr::new("..")),
        _ => None,
    });
    components.rev().map(Into::into).collect()
}

fn create_one(path: &Path) -> io::Result<Metadata> {
    match DirBuilder::new().mode(0o700).create(path) {
        // Set the mode explicitly, because a umask can remove the owner's permissions.
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(0o700))?,
        // Another process may have created the directory in the meantime.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    if let Some(parent) = path.parent() {
        File::open(parent)?.sync_all()?;
    }
    fs::symlink_metadata(path)
}

/// Returns an error that names the first problem, and says how to fix all of them.
fn refused(path: &Path, sharing: Sharing, first: &Problem, all: &[Problem]) -> Error {
    let problem = match first.threat {
        Threat::Owner(user) => format!("belongs to user {user}"),
        Threat::UnmappedOwner => "belongs to a user outside of this user namespace".into(),
        Threat::Writable(Grantee::User(user)) => format!("can be written by user {user}"),
        Threat::Writable(Grantee::Group(group)) => {
            format!("can be written by the group {group}, which may have other members")
        }
        Threat::Writable(Grantee::Everybody) => "can be written by all users".into(),
    };
    let is_ours = |problem: &Problem| {
        matches!(problem.threat, Threat::Writable(_)) && problem.owner == geteuid().as_raw()
    };
    let remedy = if all.iter().all(is_ours) {
        // For a shared lock directory, advise `o-w` instead of `go-w`, because the group must keep its write
        // permission.
        let is_open = |problem: &Problem| problem.path == path && sharing.group.is_some();
        let paths: Vec<_> = all.iter().map(|problem| advice::quoted(&problem.path)).collect();
        format!(
            "run `chmod {} {}` unless they need to write there",
            if all.iter().any(is_open) { "o-w" } else { "go-w" },
            paths.join(" ")
        )
    } else {
        "use another directory".into()
    };
    let group = sharing.group.map(|group| format!("group={group}&")).unwrap_or_default();
    Error::invalid_input(format!(
        "the lock directory {} is not safe from other users: {} {problem}; {remedy}, or if you trust them, as in a \
         container, use the URL {}?{group}trust_users=true",
        path.display(),
        first.path.display(),
        advice::url(path)
    ))
}
