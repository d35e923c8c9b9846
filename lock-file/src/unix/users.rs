//! What the files in `/etc` say about users and groups.
//!
//! The C library would also query directory services such as LDAP, but calling it needs `unsafe`, and it cannot
//! reliably list the members of their groups.

use std::path::Path;

use lock_core::{Error, Result};
use rustix::process::{getegid, geteuid, getgroups};

use super::{error::failed, etc::table, system};

/// The users and groups of this machine, as one process sees them.
#[derive(Debug, Default)]
pub(crate) struct Users {
    /// The text of `/etc/passwd`.
    pub(crate) users: String,
    /// The text of `/etc/group`.
    pub(crate) groups: String,
    /// Whether `/etc/passwd` and `/etc/group` are the only source of users and groups.
    pub(crate) is_complete: bool,
    pub(crate) own_user: u32,
    pub(crate) own_groups: Vec<u32>,
}

/// A line such as `anna:x:1000:1000:Anna:/home/anna:/bin/sh`.
struct User<'a> {
    name: &'a str,
    number: u32,
    group: u32,
}

/// A line such as `deploy:x:1005:anna,ben`.
struct Group<'a> {
    name: &'a str,
    number: u32,
    members: &'a str,
}

impl Users {
    /// Reads the tables. If that fails, returns empty tables, so that every group may have unknown members.
    pub(crate) fn of_machine() -> Self {
        let read = || {
            let is_complete = system::are_tables_complete()?;
            let (users, groups) = (table("/etc/passwd").ok()?, table("/etc/group").ok()?);
            // A line with `+` includes the entries of NIS.
            let is_complete =
                is_complete && !users.lines().chain(groups.lines()).any(|line| line.starts_with('+'));
            let own_groups = getgroups().ok()?.into_iter().chain([getegid()]).map(|g| g.as_raw()).collect();
            Some(Self { users, groups, is_complete, own_user: geteuid().as_raw(), own_groups })
        };
        read().unwrap_or_default()
    }

    /// Returns `true` if it is certain that a group has no members but these users.
    pub(crate) fn has_only(&self, group: u32, allowed: &[u32]) -> bool {
        let entries: Vec<_> = groups(&self.groups).filter(|entry| entry.number == group).collect();
        let listed: Vec<_> = entries
            .iter()
            .flat_map(|entry| entry.members.split(','))
            .filter(|name| !name.is_empty())
            .collect();
        let members: Vec<_> =
            users(&self.users).filter(|user| user.group == group || listed.contains(&user.name)).collect();
        let is_ours = |user: &User<'_>| user.number == self.own_user;
        // A container runtime can assign user and group IDs that the tables do not list, and can give the same IDs to
        // other containers. Trust the tables only if they describe this process correctly.
        let describes_us = users(&self.users).any(|user| is_ours(&user))
            && (members.iter().any(is_ours) || !self.own_groups.contains(&group));
        // `useradd` creates a private group with the user's name. A directory service does not add other users to such
        // a group.
        let is_private = members
            .iter()
            .any(|user| user.group == group && entries.iter().any(|entry| entry.name == user.name));
        !entries.is_empty()
            && describes_us
            && (self.is_complete || is_private)
            && listed.iter().all(|name| members.iter().any(|user| user.name == *name))
            && members.iter().all(|user| allowed.contains(&user.number))
    }
}

/// Returns the number of a group, which is given by its number or its name.
pub(crate) fn group_number(group: &str) -> Result<u32> {
    if let Ok(number) = group.parse() {
        return Ok(number);
    }
    let table = table("/etc/group").map_err(|e| failed("read", Path::new("/etc/group"), e))?;
    let found = groups(&table).find(|entry| entry.name == group).map(|entry| entry.number);
    found.ok_or_else(|| {
        Error::invalid_input(format!(
            "/etc/group has no group {group:?}; if another service knows it, use its number, which `getent group` \
             prints"
        ))
    })
}

fn users(table: &str) -> impl Iterator<Item = User<'_>> {
    table.lines().filter_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, number, group, ..] => {
            Some(User { name, number: number.parse().ok()?, group: group.parse().ok()? })
        }
        _ => None,
    })
}

fn groups(table: &str) -> impl Iterator<Item = Group<'_>> {
    table.lines().filter_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, number, members] => Some(Group { name, number: number.parse().ok()?, members }),
        _ => None,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const ANNA: u32 = 1000;
    pub(crate) const BEN: u32 = 1001;
    /// A group of Anna and Ben.
    pub(crate) const TEAM: u32 = 2000;

    /// A machine as Anna sees it.
    pub(crate) fn machine() -> Users {
        Users {
            users:
                "root:x:0:0::/root:/bin/sh\nanna:x:1000:1000::/:\nben:x:1001:1001::/:\ncarl:x:1002:100::/:\n"
                    .into(),
            groups: "root:x:0:\nstaff:x:50:\nusers:x:100:\nanna:x:1000:\nben:x:1001:\nteam:x:2000:anna,ben\n\
                     conda:x:2001:anna,root\nremote:x:2002:anna,dora\ntwice:x:2003:anna\nagain:x:2003:ben\n"
                .into(),
            is_complete: true,
            own_user: ANNA,
            own_groups: vec![ANNA, TEAM, 2001],
        }
    }

    fn without_others(users: &Users) -> Vec<u32> {
        let groups = [0, 50, 100, ANNA, BEN, TEAM, 2001, 2002, 2003, 9999];
        groups.into_iter().filter(|group| users.has_only(*group, &[0, users.own_user])).collect()
    }

    #[test]
    fn members_are_those_of_both_tables() {
        assert_eq!(without_others(&machine()), [0, 50, ANNA, 2001]);
    }

    #[test]
    fn with_a_directory_service_only_private_groups_are_known() {
        assert_eq!(without_others(&Users { is_complete: false, ..machine() }), [0, ANNA]);
    }

    #[test]
    fn users_and_groups_that_a_container_was_given_are_unknown() {
        assert_eq!(without_others(&Users { own_groups: vec![ANNA, 0, 50], ..machine() }), [ANNA, 2001]);
        assert!(
            without_others(&Users { own_user: 1_000_650_000, own_groups: vec![0], ..machine() }).is_empty()
        );
        assert!(without_others(&Users::default()).is_empty());
    }

    #[test]
    fn a_group_is_found_by_its_whole_name_or_its_number() {
        const ROOT: &str = if cfg!(target_os = "macos") { "wheel" } else { "root" };
        assert_eq!((group_number("1005").unwrap(), group_number(ROOT).unwrap()), (1005, 0));
        assert!(group_number(&ROOT[..3]).unwrap_err().to_string().contains("getent"));
    }
}
