//! Chooses one of the servers (*members*) that a cluster's URL lists, and skips servers that belong to another cluster.
//!
//! The address of a removed member can be given to another cluster while URLs still list it. A client therefore
//! remembers the identity of its cluster. A rebuilt cluster has a new identity too, so the client accepts a new
//! identity if no member reports the old one, and one of these conditions holds:
//!
//! - Most members in the URL report the new identity.
//! - The backend *recognizes* the cluster by its configuration, for example because the configuration names most
//!   members in the URL. An unrelated cluster that has inherited one address is unlikely to name the others.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{
    dial::{ATTEMPT_DELAY, first_success},
    lookup::{lookup_timeout, resolve},
};
use crate::{
    Error, ErrorKind, Result,
    backend::{Address, Login, Mutex},
};

/// The members in a URL, and the identity `I` of their cluster. All connections of a client share this list.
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
    /// The members that have not given a connection, in the order in which to try them again during a slow lookup.
    unreached: VecDeque<Member>,
    retrying_since: Option<Instant>,
    candidates: Vec<Candidate<I, C>>,
    errors: Vec<Error>,
}

/// A connection that works, but may lead to another cluster.
#[derive(Debug)]
struct Candidate<I, C> {
    member: Member,
    identity: I,
    is_recognized: bool,
    connection: C,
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

    /// Starts a search that begins with the member at index `first`, and wraps around at the end of the list.
    pub fn search<C>(&self, first: usize) -> Search<'_, I, C> {
        let count = self.listed.len();
        let untried = (first..first + count).map(|index| index % count).collect();
        Search {
            members: self,
            untried,
            unreached: VecDeque::new(),
            retrying_since: None,
            candidates: Vec::new(),
            errors: Vec::new(),
        }
    }
}

impl<I: Copy + Eq + Send, C: Send> Search<'_, I, C> {
    /// Returns the next member to try. Skips members whose lookup fails, and postpones members whose lookup is slow.
    ///
    /// While only slow lookups are left, this returns the earlier members again. They refuse clients during an election,
    /// which ends long before the lookup of a stopped member times out.
    pub async fn next_member(&mut self) -> Option<Member> {
        let Members { listed, login, .. } = self.members;
        let failures = &Mutex::<Vec<_>>::default();
        let look_up = |index: usize| async move {
            let addresses = resolve(&listed[index], login).await;
            addresses
                .map(|addresses| Member { index, addresses })
                .map_err(|error| failures.lock().push((index, error)))
        };
        let lookups = first_success(self.untried.iter().copied().map(look_up).collect(), Some(ATTEMPT_DELAY));
        let has_enough = self.members.identity().is_none() && self.acceptable_identity().is_some();
        let delays = self.untried.iter().skip(1).map(|_| ATTEMPT_DELAY).sum();
        let time_limit = match (has_enough, self.unreached.is_empty()) {
            (true, _) => login.connect_timeout,
            (false, false) => ATTEMPT_DELAY,
            (false, true) => Duration::MAX,
        };
        let member = match timeout(time_limit.saturating_add(delays), lookups).await {
            Ok(found) => found.ok(),
            Err(_) => {
                let retried_for = self.retrying_since.get_or_insert_with(Instant::now).elapsed();
                self.unreached.pop_front().filter(|_| !has_enough && retried_for < lookup_timeout(login))
            }
        };
        self.unreached.extend(member.clone());
        for (failed, error) in failures.lock().drain(..) {
            self.untried.retain(|index| *index != failed);
            self.errors.push(error);
        }
        member.inspect(|member| self.untried.retain(|index| *index != member.index))
    }

    /// Returns `true` if the search can succeed only with the current member.
    #[must_use]
    pub fn is_last_chance(&self) -> bool {
        self.untried.is_empty() && self.candidates.is_empty()
    }

    /// Records why an address of this member could not be used.
    pub fn failed(&mut self, member: &Member, error: Error) {
        // Do not repeat a wrong password or certificate.
        if !error.is_worth_retrying() {
            self.unreached.retain(|other| other.index != member.index);
        }
        self.errors.push(error);
    }

    /// Records a working connection. Returns the connection to use if the search is over.
    ///
    /// `is_recognized` means that the member's configuration shows it to be part of the cluster that the URL describes.
    /// A new client then asks no further members. A running client still searches them for its old cluster.
    pub fn reached(&mut self, member: &Member, identity: I, is_recognized: bool, connection: C) -> Option<C> {
        self.unreached.retain(|other| other.index != member.index);
        self.candidates.push(Candidate { member: member.clone(), identity, is_recognized, connection });
        let is_ours = match self.members.identity() {
            Some(ours) => ours == identity,
            None => is_recognized || self.members.listed.len() == 1 || self.has_majority(identity),
        };
        if is_ours { self.choose(identity) } else { None }
    }

    /// Chooses a connection after all members have been tried.
    ///
    /// # Errors
    ///
    /// Returns the most informative error if no member can be used.
    pub fn finish(mut self) -> Result<C> {
        let has_worked = self.members.identity().is_some();
        if let Some(connection) = self.acceptable_identity().and_then(|identity| self.choose(identity)) {
            if has_worked {
                warn!(target: "polylock::url", "the lock servers have a new identity; assuming that their cluster was rebuilt");
            }
            return Ok(connection);
        }
        if let Some(text) = self.describe_conflict() {
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        // If the client has connected before, prefer an error that it will retry. One member's permanent error must not
        // stop the client while the other members are merely down.
        let rank = |error: &Error| {
            (has_worked && !error.is_worth_retrying(), error.is_transient(), error.is_unreachable())
        };
        let error = self.errors.into_iter().min_by_key(rank);
        Err(error.unwrap_or_else(|| Error::invalid_input("the URL has no server")))
    }

    /// Returns the identity to accept if no further member answers.
    fn acceptable_identity(&self) -> Option<I> {
        if let Some(winner) = self.candidates.iter().find(|candidate| self.has_majority(candidate.identity)) {
            return Some(winner.identity);
        }
        let is_new = self.members.identity().is_none();
        let mut eligible = self.candidates.iter().filter(|candidate| is_new || candidate.is_recognized);
        let identity = eligible.next()?.identity;
        eligible.all(|other| other.identity == identity).then_some(identity)
    }

    /// Explains why none of the candidates is acceptable. Returns `None` if there are no candidates.
    fn describe_conflict(&self) -> Option<String> {
        let first = self.candidates.first()?;
        let server = &self.members.listed[first.member.index];
        Some(match self.candidates.iter().find(|other| other.identity != first.identity) {
            Some(other) => format!(
                "{server} and {} belong to different clusters; correct the URL and restart this process",
                self.members.listed[other.member.index]
            ),
            None => format!(
                "cannot tell whether the cluster at {server} was rebuilt or another cluster has taken over that \
                 address, because too few servers in the URL answer; bring most of them back, or check that the URL \
                 lists the current servers and restart this process"
            ),
        })
    }

    /// Returns `true` if more than half of the members in the URL report this identity.
    ///
    /// A member counts if at least half of its IP addresses report the identity, because a server may listen only on
    /// IPv4 or only on IPv6.
    fn has_majority(&self, identity: I) -> bool {
        self.members.most(|index, _| {
            let mut votes =
                self.candidates.iter().filter(|vote| vote.member.index == index && vote.identity == identity);
            let count = votes.clone().count();
            votes.any(|vote| count * 2 >= vote.member.addresses.len())
        })
    }

    /// Records `identity` as the identity of the client's cluster, and returns a connection to that cluster.
    fn choose(&mut self, identity: I) -> Option<C> {
        self.members.set_identity(identity);
        for Candidate { member, .. } in self.candidates.iter().filter(|other| other.identity != identity) {
            let mut reported = self.members.reported.lock();
            if !reported.contains(&member.index) {
                reported.push(member.index);
                drop(reported);
                let server = &self.members.listed[member.index];
                warn!(target: "polylock::url", %server, "skipping a server that belongs to another cluster; remove it from the URL");
            }
        }
        // Prefer a recognized member, because all ZooKeeper ensembles that lack the URL's path have the same identity.
        let matching = self.candidates.drain(..).filter(|candidate| candidate.identity == identity);
        matching.min_by_key(|candidate| !candidate.is_recognized).map(|candidate| candidate.connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::network::lookup::tests::hang_lookups;

    /// Runs a search and returns the chosen cluster. In `clusters`, each word is a member, and each letter is the
    /// cluster at one of the member's addresses. A dash is an address that is down. A capital letter is a cluster that
    /// the backend recognizes.
    async fn chosen(known: Option<char>, clusters: &str) -> Result<char> {
        let clusters: Vec<_> = clusters.split(' ').collect();
        let members =
            Members::new(vec![Address::new("127.0.0.1", 1); clusters.len()], Login::new(Duration::ZERO));
        *members.identity.lock() = known;
        let mut search = members.search(0);
        while let Some(mut member) = search.next_member().await {
            member.addresses = member.addresses.repeat(clusters[member.index].len());
            for cluster in clusters[member.index].chars().filter(|cluster| *cluster != '-') {
                if let Some(chosen) = search.reached(&member, cluster, cluster.is_uppercase(), cluster) {
                    return Ok(chosen);
                }
            }
        }
        search.finish()
    }

    #[tokio::test]
    async fn a_running_client_accepts_an_unrecognized_cluster_only_with_a_majority() {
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
            assert_eq!(chosen(Some('a'), clusters).await.ok(), expected, "{clusters}");
        }
    }

    #[tokio::test]
    async fn a_recognized_cluster_needs_no_majority_if_the_old_cluster_is_gone() {
        for (clusters, expected) in
            [("B - -", Some('B')), ("c B -", Some('B')), ("B - a", Some('a')), ("B C -", None)]
        {
            assert_eq!(chosen(Some('a'), clusters).await.ok(), expected, "{clusters}");
        }
    }

    #[tokio::test]
    async fn the_error_distinguishes_a_possible_rebuild_from_members_that_disagree() {
        for (clusters, cause) in [("b - -", "was rebuilt or"), ("b c -", "different clusters")] {
            let error = chosen(Some('a'), clusters).await.unwrap_err();
            assert!(error.is_transient() && error.to_string().contains(cause), "{error}");
        }
    }

    #[tokio::test]
    async fn a_member_whose_lookup_has_failed_is_not_tried_again() {
        // This name is too long for DNS, so its lookup fails without a name server.
        let members = Members::<char>::new(vec![Address::new("a".repeat(70), 1)], Login::new(Duration::ZERO));
        let mut search = members.search::<()>(0);
        assert!(search.next_member().await.is_none());
        assert!(search.next_member().await.is_none());
        assert_eq!((search.untried.len(), search.errors.len()), (0, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_client_with_a_connection_waits_one_connect_timeout_for_other_lookups() {
        let (_lookup, limit) = (hang_lookups("hanging.invalid"), Duration::from_secs(1));
        let listed = Address::parse_list("127.0.0.1,hanging.invalid", 1).unwrap();
        let members = Members::new(listed, Login::new(limit));
        let mut search = members.search(0);
        let first = search.next_member().await.unwrap();
        assert_eq!(search.reached(&first, 'a', false, "connection"), None);
        assert!(timeout(limit * 2, search.next_member()).await.unwrap().is_none());
        assert_eq!(search.finish().unwrap(), "connection");
    }

    #[tokio::test]
    async fn members_are_tried_again_until_a_slow_lookup_finds_another_one() {
        let lookup = hang_lookups("slow.invalid");
        let listed = Address::parse_list("slow.invalid,127.0.0.1,127.0.0.2", 1).unwrap();
        let members = Members::<char>::new(listed, Login::new(Duration::from_secs(1)));
        let mut search = members.search::<()>(0);
        for index in [1, 2, 1, 2] {
            assert_eq!(search.next_member().await.unwrap().index, index);
        }
        lookup.send(vec![SocketAddr::from(([127, 0, 0, 3], 0))]).unwrap();
        while search.next_member().await.unwrap().index != 0 {}
        assert!(search.next_member().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_member_that_refuses_the_client_is_not_tried_again() {
        let _lookup = hang_lookups("stopped.invalid");
        let listed = Address::parse_list("127.0.0.1,127.0.0.2,stopped.invalid", 1).unwrap();
        let members = Members::<char>::new(listed, Login::new(Duration::from_secs(1)));
        let mut search = members.search::<()>(0);
        search.next_member().await.unwrap();
        let refusing = search.next_member().await.unwrap();
        for address in ["IPv4", "IPv6"] {
            search.failed(&refusing, Error::new(ErrorKind::Denied, address));
        }
        for _ in 0..2 {
            assert_eq!(search.next_member().await.map(|member| member.index), Some(0));
        }
    }

    #[tokio::test]
    async fn a_new_client_needs_a_majority_only_if_members_disagree() {
        for (clusters, expected) in [("b a a", Some('a')), ("- a -", Some('a')), ("b a -", None)] {
            assert_eq!(chosen(None, clusters).await.ok(), expected, "{clusters}");
        }
    }
}
