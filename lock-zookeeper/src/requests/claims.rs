use std::{collections::HashMap, sync::Arc, time::Duration};

use lock_core::backend::{Moment, Mutex};
use tokio::sync::Notify;

use super::predecessor::{SharedPredecessor, Watch};
use crate::queue::entry::{self, QueueEntry};

/// The maximum total size of the paths of a session's nodes, in bytes.
///
/// When a session ends, the servers log one transaction with the paths of all its nodes. If that transaction exceeds
/// `jute.maxbuffer` (1 MB by default), the servers cannot read it back and fail to restart. This limit is a quarter of
/// that default.
const MAX_SIZE: usize = 256 * 1024;

/// The claims of one session, each with a lease of its own.
///
/// A session keeps all its nodes alive, so the client itself must delete a claim that nobody renews. See
/// [`cleanup`](crate::requests::cleanup).
pub(crate) struct Claims {
    lease: Duration,
    tracked: Mutex<TrackedClaims>,
    /// Wakes the cleanup task when a claim is added. Without claims, that task has no timer running.
    pub(crate) added: Notify,
}

/// The node of a claim.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) path: String,
    /// The ID of the transaction that created the node, which is larger than for any earlier node of the lock.
    pub(crate) token: u64,
    /// Whether the directory was created for this node. Only then is the directory known to be a container.
    pub(crate) has_new_directory: bool,
}

/// What a session knows about a claim.
#[derive(Clone, Debug)]
pub(crate) enum ClaimState {
    /// The session has not asked the server to create the node, or the node is deleted.
    Unknown,
    /// The session has asked the server to create the node, but does not know the outcome.
    Requested,
    /// The node existed when it was last seen.
    Created(Arc<Node>),
    /// The lease has ended or the claim is being released, and the node is being deleted.
    Expired(Option<Arc<Node>>),
}

#[derive(Default)]
struct TrackedClaims {
    /// The claims, by [`QueueEntry::path`].
    by_path: HashMap<Arc<str>, TrackedClaim>,
    /// The total size of the nodes' paths, in bytes.
    size: usize,
    /// The largest token of any node that the session has had.
    newest_token: u64,
}

struct TrackedClaim {
    entry: Arc<QueueEntry>,
    /// Whether the server was asked to create the node.
    requested: bool,
    node: Option<Arc<Node>>,
    /// When the last confirmed lease began.
    since: Moment,
    held: bool,
    /// Whether the lease has ended, or the claim is being released.
    expired: bool,
    /// Whether the claim has already been handed to the cleanup task.
    is_swept: bool,
    /// A watch on the claim's own node.
    watch: Option<Watch>,
    /// The watches on the nodes ahead, while the claim is waiting.
    predecessor: Option<SharedPredecessor>,
}

impl Claims {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, tracked: Mutex::default(), added: Notify::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tracked.lock().by_path.is_empty()
    }

    /// Returns `true` if no claim is holding a lock or waiting for one.
    pub(crate) fn have_all_expired(&self) -> bool {
        self.tracked.lock().by_path.values().all(|claim| claim.expired)
    }

    pub(crate) fn is_half_empty(&self) -> bool {
        self.tracked.lock().size < MAX_SIZE / 2
    }

    pub(crate) fn contains(&self, entry: &QueueEntry) -> bool {
        self.tracked.lock().by_path.contains_key(&entry.path)
    }

    pub(crate) fn state(&self, entry: &QueueEntry) -> ClaimState {
        match self.tracked.lock().by_path.get(&entry.path) {
            None | Some(TrackedClaim { requested: false, .. }) => ClaimState::Unknown,
            Some(claim) if claim.expired => ClaimState::Expired(claim.node.clone()),
            Some(TrackedClaim { node: Some(node), .. }) => ClaimState::Created(node.clone()),
            Some(_) => ClaimState::Requested,
        }
    }

    /// Reserves space for a claim before its node is requested. Returns `false` if the session is full.
    pub(crate) fn reserve(&self, entry: &Arc<QueueEntry>) -> bool {
        let mut tracked = self.tracked.lock();
        if tracked.by_path.contains_key(&entry.path) {
            return true;
        }
        if tracked.size + entry.size() > MAX_SIZE {
            return false;
        }
        tracked.insert(TrackedClaim::new(entry, None, Moment::now(), false));
        drop(tracked);
        self.added.notify_one();
        true
    }

    /// Records that a request to create the claim's node is about to be sent.
    pub(crate) fn requesting(&self, entry: &Arc<QueueEntry>, since: Moment) {
        self.insert(entry, None, since);
    }

    /// Records the claim's node. `since` is the time just before the request that created or found the node.
    pub(crate) fn found(&self, entry: &Arc<QueueEntry>, node: Arc<Node>, since: Moment) {
        let mut tracked = self.tracked.lock();
        tracked.newest_token = tracked.newest_token.max(node.token);
        match tracked.by_path.get_mut(&entry.path) {
            // If the lease has ended meanwhile, the claim stays expired.
            Some(claim) => claim.node = Some(node),
            None => {
                drop(tracked);
                self.insert(entry, Some(node), since);
            }
        }
    }

    fn insert(&self, entry: &Arc<QueueEntry>, node: Option<Arc<Node>>, since: Moment) {
        self.tracked.lock().insert(TrackedClaim::new(entry, node, since, true));
        self.added.notify_one();
    }

    /// Extends the claim with a lease that began at `since`. Returns the start of the claim's latest lease, or `None`
    /// if the claim has been removed or has expired.
    pub(crate) fn renew(&self, entry: &QueueEntry, since: Moment) -> Option<Moment> {
        let mut tracked = self.tracked.lock();
        let claim = tracked.by_path.get_mut(&entry.path).filter(|claim| !claim.expired)?;
        claim.since = claim.since.max(since);
        Some(claim.since)
    }

    /// Records that the claim holds the lock. Returns the start of its lease, or `None` if the claim has been removed,
    /// has expired or now has a different node.
    pub(crate) fn hold(&self, entry: &QueueEntry, node: &Node) -> Option<Moment> {
        let mut tracked = self.tracked.lock();
        let claim = tracked.by_path.get_mut(&entry.path).filter(|claim| !claim.expired)?;
        if claim.node.as_ref()?.token != node.token {
            return None;
        }
        claim.held = true;
        claim.predecessor = None;
        Some(claim.since)
    }

    pub(crate) fn is_held(&self, entry: &QueueEntry) -> bool {
        self.tracked.lock().by_path.get(&entry.path).is_some_and(|claim| claim.held)
    }

    /// Ends the lease of a claim that is being released.
    pub(crate) fn mark_expired(&self, entry: &QueueEntry) {
        if let Some(claim) = self.tracked.lock().by_path.get_mut(&entry.path) {
            claim.expired = true;
        }
    }

    /// Removes a claim whose node is deleted.
    pub(crate) fn remove(&self, entry: &QueueEntry) {
        self.tracked.lock().remove(entry);
    }

    /// Removes a claim whose node is deleted, if its lease has ended.
    pub(crate) fn remove_expired(&self, entry: &QueueEntry) {
        let mut tracked = self.tracked.lock();
        if tracked.by_path.get(&entry.path).is_some_and(|claim| claim.expired) {
            tracked.remove(entry);
        }
    }

    /// Calls `send` only if the claim has expired. The mutex stays locked during the call, so a request that recreates
    /// the claim cannot be sent first.
    pub(crate) fn if_expired<T>(&self, entry: &QueueEntry, send: impl FnOnce() -> T) -> Option<T> {
        let tracked = self.tracked.lock();
        tracked.by_path.get(&entry.path).is_some_and(|claim| claim.expired).then(send)
    }

    pub(crate) fn newest_token(&self) -> u64 {
        self.tracked.lock().newest_token
    }

    /// Calls `send` only if the path belongs to a claim that this session does not track. The mutex stays locked during
    /// the call, so a request that recreates the claim cannot be sent first.
    pub(crate) fn if_unknown<T>(&self, node_path: &str, send: impl FnOnce() -> T) -> Option<T> {
        let tracked = self.tracked.lock();
        (!tracked.by_path.contains_key(entry::path_of(node_path)?)).then(send)
    }

    /// Marks all claims whose leases have ended as expired. Returns those claims, and the time at which the next lease
    /// ends.
    pub(crate) fn expire(&self, now: Moment) -> (Vec<Arc<QueueEntry>>, Option<Moment>) {
        let (mut expired, mut next) = (Vec::new(), None);
        for claim in self.tracked.lock().by_path.values_mut().filter(|claim| !claim.is_swept) {
            let end = claim.since + self.lease;
            if end <= now {
                (claim.expired, claim.is_swept) = (true, true);
                expired.push(claim.entry.clone());
            } else {
                next = Some(next.map_or(end, |next: Moment| next.min(end)));
            }
        }
        (expired, next)
    }

    /// Sets the watch on the claim's own node.
    pub(crate) fn set_watch(&self, entry: &QueueEntry, watch: Watch) {
        if let Some(claim) = self.tracked.lock().by_path.get_mut(&entry.path) {
            claim.watch = Some(watch);
        }
    }

    /// Returns `true` if the claim's own node is watched and has not changed.
    pub(crate) fn is_unchanged(&self, entry: &QueueEntry) -> bool {
        let mut tracked = self.tracked.lock();
        let watch = tracked.by_path.get_mut(&entry.path).and_then(|claim| claim.watch.as_mut());
        watch.is_some_and(Watch::is_unchanged)
    }

    /// Returns `true` if the claim had been evicted when its own node was last read.
    pub(crate) fn is_evicted(&self, entry: &QueueEntry) -> bool {
        let tracked = self.tracked.lock();
        let watch = tracked.by_path.get(&entry.path).and_then(|claim| claim.watch.as_ref());
        watch.is_some_and(|watch| watch.is_evicted)
    }

    pub(crate) fn set_predecessor(&self, entry: &QueueEntry, predecessor: SharedPredecessor) {
        if let Some(claim) = self.tracked.lock().by_path.get_mut(&entry.path) {
            claim.predecessor = Some(predecessor);
        }
    }

    pub(crate) fn predecessor(&self, entry: &QueueEntry) -> Option<SharedPredecessor> {
        self.tracked.lock().by_path.get(&entry.path)?.predecessor.clone()
    }
}

impl Node {
    /// Returns the last segment of the path.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit_once('/').map_or(&self.path, |(_, name)| name)
    }
}

/// Converts the ID of the transaction that created a node to a fencing token.
pub(crate) fn token(czxid: i64) -> u64 {
    // The conversion succeeds in practice, because transaction IDs are positive until 2^31 leaders have been elected.
    u64::try_from(czxid).unwrap_or(0)
}

impl TrackedClaims {
    fn insert(&mut self, claim: TrackedClaim) {
        self.size += claim.entry.size();
        if let Some(before) = self.by_path.insert(claim.entry.path.clone(), claim) {
            self.size -= before.entry.size();
        }
    }

    fn remove(&mut self, entry: &QueueEntry) {
        if let Some(claim) = self.by_path.remove(&entry.path) {
            self.size -= claim.entry.size();
        }
    }
}

impl TrackedClaim {
    fn new(entry: &Arc<QueueEntry>, node: Option<Arc<Node>>, since: Moment, requested: bool) -> Self {
        let entry = entry.clone();
        Self {
            entry,
            requested,
            node,
            since,
            held: false,
            expired: false,
            is_swept: false,
            watch: None,
            predecessor: None,
        }
    }
}
