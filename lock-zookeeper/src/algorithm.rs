//! The lock algorithm on ZooKeeper: acquire, renew and release.
//!
//! This is ZooKeeper's lock recipe. A claim is an ephemeral sequential node below the lock's node, and the smallest
//! sequence number holds the lock. The transaction that created the node (`czxid`) is the fencing token.
//!
//! ```text
//! acquire   Create the node, and list its siblings. If it is not the first, watch its predecessor.
//! renew     Write to the session's heartbeat node, and confirm that the claim's node still exists.
//! release   Delete the node.
//! ```
//!
//! The node's name contains the owner, so `session/nodes.rs` can find it again after a lost answer.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use lock_core::{
    FencingToken,
    backend::{
        Attempt, Batched, Busy, Claim, Grant, Lease, Moment, Notification, Release, Renewal, Shares,
        round_trip_done,
    },
};
use zookeeper_client::{CreateMode, Error};

use crate::{
    connection::error::{self, AcquireError},
    queue::{self, Position, entry::QueueEntry},
    requests::{
        Session,
        answers::empty_if_missing,
        batches::{Outcome, Write},
        claims::{ClaimState, Node, token},
        nodes::{Found, delete_all},
        predecessor::Watch,
    },
    stored_claim::StoredClaim,
};

/// How many times to try creating a node if its parent keeps being deleted.
const MAX_ATTEMPTS: usize = 100;

impl Session {
    /// Tries to acquire the lock. The outer error comes from the driver, and the inner error reports a queue that needs
    /// repair.
    ///
    /// The engine assumes that a refused claim has left nothing on the server, so this deletes the claim's node before
    /// it returns a refusal.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        claim: &Claim,
    ) -> Result<lock_core::Result<Attempt>, Error> {
        self.batches.in_order(claim).await;
        match self.attempt(entry, claim).await {
            Ok(attempt) => Ok(Ok(attempt)),
            Err(AcquireError::NotEphemeral(path)) => {
                self.release(entry, claim).await?;
                Ok(Err(error::not_ephemeral(&path)))
            }
            Err(AcquireError::Driver(refusal))
                if error::is_refusal(&refusal) && self.claims.contains(entry) =>
            {
                Err(self.withdraw(entry, claim, refusal).await)
            }
            Err(AcquireError::Driver(error)) => Err(error),
        }
    }

    /// Finds or creates the claim's node, and acts on its position in the queue.
    async fn attempt(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        claim: &Claim,
    ) -> Result<Attempt, AcquireError> {
        self.connected().await?;
        let mut found = match self.claims.state(entry) {
            ClaimState::Unknown => Found::Nothing,
            ClaimState::Requested => self.find_node(entry).await?,
            ClaimState::Created(node) => {
                if claim.queue
                    && let Some(predecessor) = self.keep_waiting(entry).await?
                {
                    let notification = self.clone().notification(predecessor, entry.clone(), node);
                    return Ok(self.busy(Some(notification), claim));
                }
                self.recheck_node(entry, node).await?
            }
            ClaimState::Expired(_) => {
                self.delete_expired(entry).await?;
                Found::Nothing
            }
        };
        loop {
            let (node, children) = match found {
                Found::Nothing => {
                    if !claim.queue && claim.shares != Shares::ALL {
                        // Check for free shares first, because even a node that is deleted immediately would briefly
                        // block other claims.
                        let children = self.latest_children(entry.directory()).await?;
                        if !queue::may_hold(&children, entry, claim.shares) {
                            self.require_ephemeral_holder(entry, &children).await?;
                            return Ok(self.busy(None, claim));
                        }
                    }
                    found = self.create_node(entry, claim).await?;
                    continue;
                }
                Found::OtherClient(node, children) => {
                    return Ok(self.acquire_for_other_client(entry, &node, &children, claim).await?);
                }
                Found::Own(node, children) => (node, children),
            };
            match self.position(entry, &node, &children).await? {
                None => {
                    self.claims.remove(entry);
                    found = Found::Nothing;
                }
                Some(Position::Holds) => return Ok(Attempt::Held(self.grant(entry, &node)?)),
                Some(Position::Behind { .. }) if !claim.queue => {
                    let (deleted, checked) = tokio::join!(
                        self.delete(&node.path),
                        self.require_ephemeral_holder(entry, &children)
                    );
                    deleted?;
                    self.claims.remove(entry);
                    return checked.map(|()| self.busy(None, claim));
                }
                Some(Position::Behind { .. }) if claim.shares != Shares::ALL => {
                    self.require_ephemeral_holder(entry, &children).await?;
                    if let Some(notification) = self.clone().watch_queue(entry, &node, &children).await? {
                        return Ok(self.busy(Some(notification), claim));
                    }
                    found = self.check_node(entry, node).await?;
                }
                Some(Position::Behind { predecessor, second }) => {
                    let watched = self.watch_predecessor(entry, &node, predecessor, second).await?;
                    if let Some(predecessor) = watched {
                        let notification = self.clone().notification(predecessor, entry.clone(), node);
                        return Ok(self.busy(Some(notification), claim));
                    }
                    // The predecessor was deleted before the watch was set, so list the queue again.
                    found = self.check_node(entry, node).await?;
                }
            }
        }
    }

    /// Creates the ephemeral sequential node and lists the queue.
    async fn create_node(&self, entry: &Arc<QueueEntry>, claim: &Claim) -> Result<Found, Error> {
        let data = StoredClaim::new(&claim.label).to_string();
        // The servers delete the parent node of an empty queue, so a process's first claim usually has to create the
        // parent.
        let is_first = !self.shared.has_claimed.swap(true, Relaxed);
        let mut has_parent =
            !is_first && !self.shared.new_names.lock().is_probably_missing(entry.directory());
        // `_turn` keeps a permit while this claim sends its own request, so that concurrent claims form a batch.
        let mut _turn = None;
        if !is_first && claim.fresh && claim.shares == Shares::ALL {
            let write = || {
                let (entry, data) = (entry.clone(), data.clone());
                if has_parent {
                    Write::Create { entry, data }
                } else {
                    Write::CreateWithDirectory { entry, data }
                }
            };
            let joined = self.join(claim, write).await?;
            match joined {
                Batched::Alone(turn) => _turn = Some(turn),
                Batched::Answered(outcome) => match outcome? {
                    Outcome::Created { node, since, children } => {
                        let node = self.created(entry, node, since);
                        return self.resolve_duplicates(entry, node, empty_if_missing(children)?).await;
                    }
                    Outcome::NoDirectory | Outcome::Deleted => {
                        round_trip_done();
                        has_parent = false;
                    }
                },
            }
        }
        let client = &**self.connection();
        let container = CreateMode::Container.with_acls(self.shared.acls);
        let ephemeral = CreateMode::EphemeralSequential.with_acls(self.shared.acls);
        let since = Moment::now();
        for _ in 0..MAX_ATTEMPTS {
            self.claims.requesting(entry, since);
            let parent = (!has_parent).then(|| client.create(entry.directory(), b"", &container));
            let created = client.create(&entry.path, data.as_bytes(), &ephemeral);
            let children = client.list_children(entry.directory());

            let parent = match parent {
                Some(parent) => parent.await.map(drop),
                None => Ok(()),
            };
            let has_new_directory = !has_parent && parent.is_ok();
            let created = created.await;
            round_trip_done();
            let (stat, number) = match (created, parent) {
                // Ignore any error for the parent. This user may not be allowed to create the parent, but another
                // client may just have done so.
                (Ok(created), _) => created,
                // Look for the claim's earlier node. A repeated request collides with that node once the parent's
                // sequence numbers are exhausted.
                (Err(Error::NodeExists), _) => return self.find_node(entry).await,
                (Err(Error::NoNode), Ok(()) | Err(Error::NodeExists)) => {
                    has_parent = false;
                    continue;
                }
                (Err(Error::NoNode), Err(Error::NoNode)) => {
                    self.shared.create_root(client).await?;
                    continue;
                }
                (Err(Error::NoNode), Err(error)) | (Err(error), _) => {
                    if error::is_refusal(&error) {
                        self.claims.remove(entry);
                    }
                    return Err(error);
                }
            };
            let path = [&*entry.path, &number.to_string()].concat();
            let node = self.created(entry, Node { path, token: token(stat.czxid), has_new_directory }, since);
            let children = empty_if_missing(children.await)?;
            return self.resolve_duplicates(entry, node, children).await;
        }
        Err(Error::UnexpectedError(format!(
            "the node {} was deleted {MAX_ATTEMPTS} times while a claim was created in it",
            entry.directory()
        )))
    }

    /// Records that the claim's node was created by a request that was sent after `since`.
    fn created(&self, entry: &Arc<QueueEntry>, node: Node, since: Moment) -> Arc<Node> {
        self.shared.new_names.lock().record(entry.directory(), node.has_new_directory);
        let node = Arc::new(node);
        self.claims.found(entry, node.clone(), since);
        node
    }

    /// Extends the lease of a claim that holds the lock.
    pub(crate) async fn renew(&self, entry: &Arc<QueueEntry>) -> Result<Renewal, Error> {
        self.connected().await?;
        let node = match self.claims.state(entry) {
            ClaimState::Created(node) => node,
            ClaimState::Expired(_) => {
                self.delete_expired(entry).await?;
                return Ok(Renewal::Lost);
            }
            ClaimState::Requested | ClaimState::Unknown => match self.find_node(entry).await? {
                Found::Nothing => return Ok(Renewal::Lost),
                Found::Own(node, _) => node,
                Found::OtherClient(..) => {
                    return Ok(Renewal::Kept(Lease::new(Moment::now(), Duration::ZERO)));
                }
            },
        };
        if !self.claims.is_held(entry) {
            // Check that the claim holds the lock. The engine never renews a waiting claim, but other callers of the
            // backend might.
            let Found::Own(_, children) = self.recheck_node(entry, node.clone()).await? else {
                return Ok(Renewal::Lost);
            };
            if self.position(entry, &node, &children).await? != Some(Position::Holds) {
                return Ok(Renewal::Lost);
            }
            self.claims.hold(entry, &node);
        }
        let Some(since) = self.confirm_node(entry, &node).await? else { return Ok(Renewal::Lost) };
        let since = self.claims.renew(entry, since).ok_or(Error::Timeout)?;
        // The cached eviction flag is up to date: an eviction modifies the claim's node and fires its watch, which
        // makes `confirm_node` reread the node.
        if self.claims.is_evicted(entry) {
            return Ok(Renewal::Evicted);
        }
        Ok(Renewal::Kept(Lease::new(since, self.lease)))
    }

    /// Checks that a holder's node still exists. Returns a time at which the node certainly existed, or `None` if it
    /// has been deleted.
    ///
    /// This usually needs no read. If the node's watch was set before the heartbeat, and has not fired when the
    /// heartbeat is acknowledged, then the node still exists.
    async fn confirm_node(&self, entry: &QueueEntry, node: &Node) -> Result<Option<Moment>, Error> {
        if self.claims.is_unchanged(entry) {
            let since = self.heartbeat.send(&self.connection()).acknowledged().await?;
            if self.claims.is_unchanged(entry) {
                return Ok(Some(since));
            }
        }
        let client = self.connection();
        let (heartbeat, watch) = (self.heartbeat.send(&client), Watch::set(&client, &node.path));
        let (since, watch) = tokio::try_join!(heartbeat.acknowledged(), watch)?;
        let Some(watch) = watch else {
            self.claims.remove(entry);
            return Ok(None);
        };
        self.claims.set_watch(entry, watch);
        Ok(Some(since))
    }

    /// Deletes the claim's node. If the sequence number is unknown, finds the node by the owner in its name.
    pub(crate) async fn release(&self, entry: &Arc<QueueEntry>, claim: &Claim) -> Result<Release, Error> {
        self.batches.in_order(claim).await;
        self.connected().await?;
        self.claims.end(entry);
        let existed = match self.claims.state(entry) {
            ClaimState::Created(node) | ClaimState::Expired(Some(node)) => {
                self.delete_own(entry, claim, &node).await?
            }
            ClaimState::Requested | ClaimState::Expired(None) => self.find_and_delete(entry).await?,
            ClaimState::Unknown => {
                let children = self.latest_children(entry.directory()).await?;
                delete_all(&self.connection(), entry, children).await?
            }
        };
        self.claims.remove(entry);
        Ok(if existed { Release::Removed } else { Release::Absent })
    }

    /// Deletes any node that a refused claim may have created, and returns the error for the caller.
    ///
    /// The engine does not release a fresh claim after a refusal. If the deletion fails for such a claim, this method
    /// therefore reports an unknown outcome instead of the refusal.
    async fn withdraw(&self, entry: &Arc<QueueEntry>, claim: &Claim, refusal: Error) -> Error {
        match self.release(entry, claim).await {
            Err(end) if error::is_session_end(&end) => end,
            Err(failure) if claim.fresh => {
                Error::UnexpectedError(format!("{refusal}, and the claim could not be deleted: {failure}"))
            }
            _ => refusal,
        }
    }

    /// Returns the outcome for a claim whose node belongs to another client's session. This client cannot keep that
    /// node alive, so a grant has a lease of zero.
    async fn acquire_for_other_client(
        &self,
        entry: &QueueEntry,
        node: &Node,
        children: &[String],
        claim: &Claim,
    ) -> Result<Attempt, Error> {
        Ok(match self.position(entry, node, children).await? {
            Some(Position::Holds) => {
                let lease = Lease::new(Moment::now(), Duration::ZERO);
                Attempt::Held(Grant::new(FencingToken::new(node.token), lease))
            }
            _ => self.busy(None, claim),
        })
    }

    /// Returns a busy answer that makes the waiter ask again after a third of its lease, so that its node is not
    /// deleted.
    fn busy(&self, notification: Option<Notification>, claim: &Claim) -> Attempt {
        Attempt::Busy(Busy::new(notification, claim.lease.min(self.lease) / 3))
    }
}
