//! Finds and evicts the holder of a lock on a quorum.

use std::time::Duration;

use lock_core::{
    Name, Result,
    backend::Owner,
    state::{ClaimStatus, LockStatus},
};

use super::{
    RedisQuorum,
    broadcast::{Answers, successes},
};

/// How long to wait for a slow server on which the result depends. This is shorter than the default timeout of a request.
const TIME_TO_DECIDE: Duration = Duration::from_secs(1);

impl RedisQuorum {
    /// Reads a lock's status. A claim counts as the holder unless a majority of the servers report that they lack it,
    /// because nobody else can acquire the lock until then.
    pub(super) async fn read_status(&self, name: &Name) -> Result<LockStatus> {
        let majority = self.majority_size();
        let is_decided = |answers: &Answers<LockStatus>| {
            let (_, with, without) = leading_claim(successes(answers));
            with.max(without) >= majority
        };
        let mut broadcast = self.broadcast(|member| member.primary().status(name));
        self.wait_for_majority(&mut broadcast).await;
        self.within(TIME_TO_DECIDE, broadcast.until(is_decided)).await;
        let statuses = self.require_majority(broadcast.answers)?;
        let (claim, _, without) = leading_claim(statuses.iter());
        Ok(LockStatus::new(claim.filter(|_| without < majority).cloned(), Vec::new()))
    }

    /// Evicts a holder, and waits until a majority of the servers have marked its claim. The holder's renewals could
    /// miss a mark on a minority, because they do not wait for distant servers.
    pub(super) async fn mark_evicted(&self, name: &Name, owner: Owner) -> Result<bool> {
        let is_decided = |answers: &Answers<bool>| {
            let marked = successes(answers).filter(|marked| **marked).count();
            marked.max(successes(answers).count() - marked) >= self.majority_size()
        };
        let mut broadcast = self.broadcast(|member| member.primary().evict(name, owner));
        self.wait_for_majority(&mut broadcast).await;
        self.within(TIME_TO_DECIDE, broadcast.until(is_decided)).await;
        Ok(self.require_majority(broadcast.answers)?.contains(&true))
    }
}

/// Returns the most common holder, the number of servers that report it, and the number that do not.
fn leading_claim<'a>(
    statuses: impl Iterator<Item = &'a LockStatus>,
) -> (Option<&'a ClaimStatus>, usize, usize) {
    let holders: Vec<_> = statuses.map(|status| status.holders.first()).collect();
    let count =
        |claim: &ClaimStatus| holders.iter().flatten().filter(|other| other.owner == claim.owner).count();
    let leading = holders.iter().flatten().copied().max_by_key(|claim| count(claim));
    let with = leading.map_or(0, count);
    (leading, with, holders.len() - with)
}
