//! Chooses one of the members that a URL lists, and skips those that belong to another cluster.
//!
//! The address of a removed member can be given to another cluster while URLs still list it. A client therefore
//! remembers the identity of its cluster. A rebuilt cluster has a new identity too, so the client accepts another one
//! if most members report it and none reports the old one.

use std::net::SocketAddr;

use tracing::warn;

use super::{
    dial::{ATTEMPT_DELAY, first_success},
    lookup::resolve,
};
use crate::{
    Error, ErrorKind, Result,
    backend::{Address, Login, Mutex},
};

/// The members in a URL, and the identity `I` of their cluster. All connections of a client share one.
#[derive(Debug)]
pub struct Members<I> {
    listed: Vec<Address>,
    login: Login,
    identity: Mutex<Option<I>>,
    /// The members that the log has already reported as belonging to another cluster.
    reported: Mutex<Vec<usize>>,
}

/// A member whose name has been looked up.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member's position in the URL.
    pub index: usize,
    /// The addresses to try.
    pub addresses: Vec<SocketAddr>,
}

/// One pass over the members, in search of a connection `C`.
#[derive(Debug)]
pub struct Search<'a, I, C> {
    members: &'a Members<I>,
    untried: Vec<usize>,
    /// The connections that work, but may lead to another cluster.
    candidates: Vec<(Member, I, C)>,
    errors: Vec<Error>,
}

impl<I: Copy + Eq + Send> Members<I> {
    /// Creates the list for a client that has not connected yet.
    #[must_use]
    pub fn new(listed: Vec<Address>, login: Login) -> Self {
        Self { listed, login, identity: Mutex::default(), reported: Mutex::default() }
    }

    /// Returns the members in the order of the URL.
    pub fn listed(&self) -> &[Address] {
        &self.listed
    }

    /// Returns the identity of the client's cluster, once a search has succeeded.
    pub fn identity(&self) -> Option<I> {
        *self.identity.lock()
    }

    /// Records the identity of the client's cluster.
    pub fn set_identity(&self, identity: I) {
        *self.identity.lock() = Some(identity);
    }

    /// Returns `true` if the condition holds for more than half of the members.
    pub fn most(&self, condition: impl Fn(usize, &Address) -> bool) -> bool {
        let matching = self.listed.iter().enumerate().filter(|(index, member)| condition(*index, member));
        matching.count() * 2 > self.listed.len()
    }

    /// Starts a search at the member with this index, which wraps around.
    pub fn search<C>(&self, first: usize) -> Search<'_, I, C> {
        let count = self.listed.len();
        let untried = (first..first + count).map(|index| index % count).collect();
        Search { members: self, untried, candidates: Vec::new(), errors: Vec::new() }
    }
}

impl<I: Copy + Eq + Send, C: Send> Search<'_, I, C> {
    /// Returns the next member to try. A member whose lookup is slow lets the others go first.
    pub async fn next_member(&mut self) -> Option<Member> {
        let Members { listed, login, .. } = self.members;
        let look_up = |index: usize| async move {
            resolve(&listed[index], login).await.map(|addresses| Member { index, addresses })
        };
        let lookups = self.untried.iter().copied().map(look_up).collect();
        let found = first_success(lookups, ATTEMPT_DELAY).await;
        let member = found.map_err(|errors| self.errors.extend(errors)).ok()?;
        self.untried.retain(|index| *index != member.index);
        Some(member)
    }

    /// Returns `true` if the search can succeed only with the current member.
    #[must_use]
    pub fn is_last_chance(&self) -> bool {
        self.untried.is_empty() && self.candidates.is_empty()
    }

    /// Records why an address could not be used.
    pub fn failed(&mut self, error: Error) {
        self.errors.push(error);
    }

    /// Records a working connection. Returns the connection to use if the search is over.
    ///
    /// A new client asks further members until most of them agree. That is unnecessary if `knows_most` is set, which
    /// means that this member's own configuration names most members of the URL.
    pub fn reached(&mut self, member: &Member, identity: I, knows_most: bool, connection: C) -> Option<C> {
        self.candidates.push((member.clone(), identity, connection));
        let is_ours = match self.members.identity() {
            Some(ours) => ours == identity,
            None => knows_most || self.members.listed.len() == 1 || self.has_majority(identity),
        };
        if is_ours { self.choose(identity) } else { None }
    }

    /// Decides after all members have been tried.
    ///
    /// # Errors
    ///
    /// Returns the most informative error if no member can be used.
    pub fn finish(mut self) -> Result<C> {
        let has_worked = self.members.identity().is_some();
        let identities = || self.candidates.iter().map(|(_, identity, _)| *identity);
        let chosen = identities().find(|&identity| {
            self.has_majority(identity) || !has_worked && identities().all(|other| other == identity)
        });
        if let Some(connection) = chosen.and_then(|identity| self.choose(identity)) {
            if has_worked {
                warn!(target: "polylock::url", "the lock servers have a new identity; assuming that their cluster was rebuilt");
            }
            return Ok(connection);
        }
        if let Some((member, ..)) = self.candidates.first() {
            let text = format!(
                "{} belongs to another cluster than the other servers in the URL; correct the URL and restart",
                self.members.listed[member.index]
            );
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        // A permanent error of one member must not end a running client while the others are merely down.
        let rank = |error: &Error| {
            (has_worked && !error.is_worth_retrying(), error.is_transient(), error.is_unreachable())
        };
        let error = self.errors.into_iter().min_by_key(rank);
        Err(error.unwrap_or_else(|| Error::invalid_input("the URL has no server")))
    }

    /// Half of a member's addresses are enough for its vote, because a server may listen only on IPv4 or IPv6.
    fn has_majority(&self, identity: I) -> bool {
        self.members.most(|index, _| {
            let mut votes = self
                .candidates
                .iter()
                .filter(|(member, other, _)| member.index == index && *other == identity);
            let count = votes.clone().count();
            votes.any(|(member, ..)| count * 2 >= member.addresses.len())
        })
    }

    fn choose(&mut self, identity: I) -> Option<C> {
        self.members.set_identity(identity);
        for (member, ..) in self.candidates.iter().filter(|(_, other, _)| *other != identity) {
            let mut reported = self.members.reported.lock();
            if !reported.contains(&member.index) {
                reported.push(member.index);
                drop(reported);
                let server = &self.members.listed[member.index];
                warn!(target: "polylock::url", %server, "skipping a server that belongs to another cluster; remove it from the URL");
            }
        }
        self.candidates.drain(..).find(|(_, other, _)| *other == identity).map(|(.., connection)| connection)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Each word is a member, and each letter is the cluster at one of its addresses. A dash is an address that is down.
    async fn chosen(known: Option<char>, clusters: &str) -> Option<char> {
        let clusters: Vec<_> = clusters.split(' ').collect();
        let members =
            Members::new(vec![Address::new("127.0.0.1", 1); clusters.len()], Login::new(Duration::ZERO));
        *members.identity.lock() = known;
        let mut search = members.search(0);
        while let Some(mut member) = search.next_member().await {
            member.addresses = member.addresses.repeat(clusters[member.index].len());
            for cluster in clusters[member.index].chars().filter(|cluster| *cluster != '-') {
                if let Some(chosen) = search.reached(&member, cluster, false, cluster) {
                    return Some(chosen);
                }
            }
        }
        search.finish().ok()
    }

    #[tokio::test]
    async fn a_running_client_leaves_its_cluster_only_for_a_majority() {
        for (clusters, expected) in [
            ("b b a", Some('a')),
            ("bba", Some('a')),
            ("b - -", None),
            ("b -", None),
            ("b--", None),
            ("b c -", None),
            ("b - b", Some('b')),
            ("b", Some('b')),
            ("-b", Some('b')),
        ] {
            assert_eq!(chosen(Some('a'), clusters).await, expected, "{clusters}");
        }
    }

    #[tokio::test]
    async fn a_new_client_needs_a_majority_only_if_members_disagree() {
        for (clusters, expected) in [("b a a", Some('a')), ("- a -", Some('a')), ("b a -", None)] {
            assert_eq!(chosen(None, clusters).await, expected, "{clusters}");
        }
    }
}
