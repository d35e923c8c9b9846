use std::{sync::Arc, time::Duration};

use lock_core::{
    Result,
    backend::{Attempt, Busy, Claim, Hints, Moment, Owner},
};

use crate::{
    LockRequests, Retries, lock_batches::unless_refused, place::Place, round_trip_done, runtime_shut_down,
    start, with_round_trips,
};

/// How many waiting claims are remembered.
const MAX_CLAIMS: usize = 10_000;

/// The longest time between two acquires of a polling claim, however long its lease is. Each acquire tries again to
/// subscribe to notifications.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Answers most polls of a waiting claim with a read.
///
/// A claim that cannot be notified, as behind a pooler, polls several times a second. An acquire would write each time,
/// because it extends the claim's place in the queue. So the claim sends an acquire only when a claim with
/// notifications would: when its turn has come, when the holder's lease ends, and before its place expires.
#[derive(Debug)]
pub(crate) struct Polling {
    /// The claim that polls for each lock, and when its next acquire is due.
    claims: Hints<(Owner, Moment)>,
}

impl Polling {
    pub(crate) fn new() -> Self {
        Self { claims: Hints::new(MAX_CLAIMS) }
    }

    /// Returns the answer for a claim that still has to wait, or `None` if the claim must send an acquire.
    pub(crate) async fn poll<R: LockRequests>(
        &self,
        requests: &Arc<R>,
        claim: &Claim,
    ) -> Result<Option<Busy>> {
        let Some((owner, due)) = self.claims.remove(&claim.name) else { return Ok(None) };
        if owner != claim.owner || due <= Moment::now() {
            return Ok(None);
        }
        // Box this call, so that the future of an uncontended acquire stays small.
        let Some(place) = Box::pin(must_wait(requests, claim)).await? else { return Ok(None) };
        self.claims.add(&claim.name, (owner, due));
        Ok(Some(Busy::new(None, place.pause().min(due.saturating_since(Moment::now())))))
    }

    /// Records the answer to an acquire.
    pub(crate) fn answered(&self, claim: &Claim, attempt: &Attempt) {
        if let Attempt::Busy(Busy { notification: None, retry_within, .. }) = attempt
            && claim.queue
        {
            self.claims.add(&claim.name, (claim.owner, Moment::now() + MAX_INTERVAL.min(*retry_within)));
        }
    }
}

async fn must_wait<R: LockRequests>(requests: &Arc<R>, claim: &Claim) -> Result<Option<Place>> {
    let (pool, lease) = (requests.pools().here(), claim.lease);
    let (requests, claim) = (requests.clone(), claim.clone());
    let request = |_sent| async move {
        let read = || async { unless_refused(requests.must_wait(&claim).await) };
        Ok(requests.retry(Retries::IDEMPOTENT, read).await?.flatten())
    };
    let answer = with_round_trips(|| start(pool, lease, request)).await.map_err(runtime_shut_down)?;
    round_trip_done();
    answer
}
