//! Continues from what earlier requests of a claim have left, and cleans up after a refused request.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use lock_core::{
    FencingToken,
    backend::{Attempt, Claim, Grant, Lease, Moment, Renewal},
};
use zookeeper_client::Error;

use super::{
    Session,
    claims::{ClaimState, Node},
    nodes::Found,
};
use crate::{
    connection::error::{self, AcquireError},
    queue::{Position, entry::QueueEntry},
};

impl Session {
    /// Begins an acquire. Returns a busy answer if the claim's watches show that it is still waiting, and otherwise the
    /// node that an earlier request has created, if any.
    pub(crate) async fn resume_waiting(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        claim: &Claim,
    ) -> Result<ControlFlow<Attempt, Found>, Error> {
        Ok(ControlFlow::Continue(match self.claims.state(entry) {
            ClaimState::Unknown => Found::Nothing,
            ClaimState::Requested => self.find_node(entry).await?,
            ClaimState::Created(node) => {
                if claim.queue
                    && let Some(predecessor) = self.keep_waiting(entry).await?
                {
                    let notification = self.clone().notification(predecessor, entry.clone(), node);
                    return Ok(ControlFlow::Break(self.busy(Some(notification), claim)));
                }
                self.recheck_node(entry, node).await?
            }
            ClaimState::Expired(_) => {
                self.delete_expired(entry).await?;
                Found::Nothing
            }
        }))
    }

    /// Begins a renewal. Returns the claim's node if it holds the lock in this session, and otherwise the result.
    pub(crate) async fn holders_node(
        &self,
        entry: &Arc<QueueEntry>,
    ) -> Result<ControlFlow<Renewal, Arc<Node>>, Error> {
        const LOST: ControlFlow<Renewal, Arc<Node>> = ControlFlow::Break(Renewal::Lost);
        let node = match self.claims.state(entry) {
            ClaimState::Created(node) => node,
            ClaimState::Expired(_) => return self.delete_expired(entry).await.map(|_| LOST),
            ClaimState::Requested | ClaimState::Unknown => match self.find_node(entry).await? {
                Found::Nothing => return Ok(LOST),
                Found::Own(node, _) => node,
                Found::OtherClient(..) => {
                    return Ok(ControlFlow::Break(Renewal::Kept(Lease::new(Moment::now(), Duration::ZERO))));
                }
            },
        };
        if !self.claims.is_held(entry) {
            // Check that the claim holds the lock. The engine never renews a waiting claim, but other callers of the
            // backend might.
            let Found::Own(_, children) = self.recheck_node(entry, node.clone()).await? else {
                return Ok(LOST);
            };
            if self.position(entry, &node, &children).await? != Some(Position::Holds) {
                return Ok(LOST);
            }
            self.claims.hold(entry, &node);
        }
        Ok(ControlFlow::Continue(node))
    }

    /// Returns the outcome for a claim whose node belongs to another client's session. This client cannot keep that
    /// node alive, so a grant has a lease of zero.
    pub(crate) async fn acquire_for_other_client(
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

    /// Calls [`acquire`](Self::acquire). The outer error comes from the driver, and the inner error reports a queue that
    /// needs repair.
    ///
    /// This deletes the claim's node before it returns a refusal. The engine releases a refused claim too, but in the
    /// background, and other callers of the backend may not release it at all.
    pub(crate) async fn acquire_or_withdraw(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        claim: &Claim,
    ) -> Result<lock_core::Result<Attempt>, Error> {
        self.batches.in_order(claim).await;
        match self.acquire(entry, claim).await {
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

    /// Deletes any node that a refused claim may have created, and returns the error for the caller.
    ///
    /// A caller may assume that a refused fresh claim has left nothing on the server. If the deletion fails for
    /// such a claim, this method therefore reports an unknown outcome instead.
    async fn withdraw(&self, entry: &Arc<QueueEntry>, claim: &Claim, refusal: Error) -> Error {
        match self.release(entry, claim).await {
            Err(end) if error::is_session_end(&end) => end,
            Err(failure) if claim.fresh => {
                Error::UnexpectedError(format!("{refusal}, and the claim could not be deleted: {failure}"))
            }
            _ => refusal,
        }
    }
}
