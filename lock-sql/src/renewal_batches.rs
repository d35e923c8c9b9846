use std::{
    collections::HashMap,
    fmt, slice,
    sync::{Arc, atomic::AtomicBool},
};

use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Batch, Batched, Batches, Claim, Lease, Owner, Renewal},
};
use tokio::sync::oneshot;

use crate::{
    Connector, Pool, is_shared, request::is_small, round_trips::for_caller, runtime_shut_down, start,
};

/// The requests with which [`RenewalBatches`] renews locks.
#[async_trait]
pub trait Renew: fmt::Debug + Send + Sync + 'static {
    /// The type that opens the pool's connections.
    type Connector: Connector;

    /// Returns the pool for renewals, which belongs to polylock's background thread.
    fn pool(&self) -> &Arc<Pool<Self::Connector>>;

    /// Renews claims that have the same lease in one statement, and returns the new leases. The caller renews any claim
    /// that is missing from the result separately. Sets `sent` before it sends a request.
    async fn renew_batch(&self, claims: &[Claim], sent: &AtomicBool) -> Result<HashMap<Owner, Lease>>;

    /// Returns `false` if this exclusive claim would make a whole batch fail.
    fn may_batch(&self, _claim: &Claim) -> bool {
        true
    }

    /// Renews one claim. Sets `sent` before it sends a request.
    async fn renew(&self, claim: &Claim, sent: &AtomicBool) -> Result<Renewal>;

    /// Renews shared claims that have the same lock and the same lease. A claim that is missing from the result has
    /// lost the lock. Sets `sent` before it sends a request.
    async fn renew_shares(&self, claims: &[Claim], sent: &AtomicBool) -> Result<HashMap<Owner, Renewal>> {
        let mut renewals = HashMap::new();
        for claim in claims {
            renewals.insert(claim.owner, self.renew(claim, sent).await?);
        }
        Ok(renewals)
    }
}

/// Renews many claims in one statement, because most of the server's work for a renewal is the commit.
///
/// The first renewal is sent immediately. Renewals that arrive while it is in flight are sent together; see
/// [`Batches`].
///
/// All renewals run on the background thread, so that no task of the application can delay them.
#[derive(Debug)]
pub struct RenewalBatches<R: Renew> {
    requests: Arc<R>,
    /// The batch queue, or an error if the background thread could not be started. Every renewal then returns that
    /// error.
    batches: Result<Batches<Renewals<R>>>,
}

/// Sends a batch of renewals as one statement.
#[derive(Debug)]
struct Renewals<R>(Arc<R>);

impl<R: Renew> RenewalBatches<R> {
    /// Creates the batch queue on the runtime of [`Renew::pool`].
    pub fn new(requests: Arc<R>) -> Self {
        let batches = {
            let _inside = requests.pool().runtime().enter();
            Batches::new(Renewals(requests.clone()))
        };
        Self { requests, batches }
    }

    /// Renews a claim, alone or with the next batch.
    pub fn renew(self: &Arc<Self>, claim: &Claim) -> oneshot::Receiver<Result<Renewal>> {
        let (this, claim, (mut caller, answer)) = (self.clone(), claim.clone(), oneshot::channel());
        self.requests.pool().runtime().spawn(for_caller(async move {
            tokio::select! {
                biased;
                () = caller.closed() => {}
                renewal = this.send(claim) => drop(caller.send(renewal)),
            }
        }));
        answer
    }

    async fn send(&self, claim: Claim) -> Result<Renewal> {
        let batches = self.batches.as_ref().map_err(Clone::clone)?;
        let turn = if is_shared(&claim) || self.requests.may_batch(&claim) {
            match batches.join(&claim, || claim.clone()).await? {
                Batched::Answered(renewal) => return Ok(renewal),
                Batched::Alone(turn) => Some(turn),
            }
        } else {
            None
        };
        let requests = self.requests.clone();
        let answer = start(self.requests.pool(), claim.lease, |sent| async move {
            let _turn = turn;
            if !is_shared(&claim) {
                return requests.renew(&claim, &sent).await;
            }
            let held = requests.renew_shares(slice::from_ref(&claim), &sent).await?;
            Ok(of_shared(&claim, &held))
        });
        answer.await.map_err(runtime_shut_down)?
    }
}

impl<R: Renew> Batch for Renewals<R> {
    type Request = Claim;
    type Answer = Renewal;

    /// Keeps only one batch in flight. Renewals run in the background, so large batches matter more than a quick
    /// answer.
    const UNDER_WAY: usize = 1;

    /// Returns `true` if the renewal can join this batch. Shared claims are batched only with claims for the same lock,
    /// because their statement may wait for that lock's row, and must not delay other locks.
    fn fits(&self, batch: &[Claim], next: &Claim) -> bool {
        let first = &batch[0];
        let is_alike = is_shared(first) == is_shared(next) && (!is_shared(next) || first.name == next.name);
        first.lease == next.lease && is_alike && is_small(batch.iter().chain([next]))
    }

    async fn send(&self, claims: &[Claim]) -> Result<Vec<Option<Renewal>>> {
        let (requests, claims) = (self.0.clone(), claims.to_vec());
        let answer = start(self.0.pool(), claims[0].lease, |sent| async move {
            if is_shared(&claims[0]) {
                let held = requests.renew_shares(&claims, &sent).await?;
                return Ok(claims.iter().map(|claim| Some(of_shared(claim, &held))).collect());
            }
            let renewed = requests.renew_batch(&claims, &sent).await?;
            Ok(claims.iter().map(|claim| renewed.get(&claim.owner).copied().map(Renewal::Kept)).collect())
        });
        answer.await.map_err(runtime_shut_down)?
    }
}

fn of_shared(claim: &Claim, held: &HashMap<Owner, Renewal>) -> Renewal {
    held.get(&claim.owner).copied().unwrap_or(Renewal::Lost)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_core::{
        Error, ErrorKind, Name,
        backend::{Moment, Shares},
    };

    use super::*;
    use crate::request::MAX_CLAIMS;

    /// A server that cannot be reached.
    #[derive(Debug)]
    struct Unreachable;

    #[async_trait]
    impl Connector for Unreachable {
        type Connection = Box<()>;

        fn timeout(&self) -> Duration {
            Duration::from_secs(1)
        }

        async fn connect(&self) -> Result<Box<()>> {
            Err(Error::new(ErrorKind::Unavailable, "refused"))
        }

        async fn test(&self, _connection: &mut Box<()>) -> bool {
            false
        }
    }

    /// Answers batches, but never answers a single renewal.
    #[derive(Debug)]
    struct Requests(Arc<Pool<Unreachable>>);

    #[async_trait]
    impl Renew for Requests {
        type Connector = Unreachable;

        fn pool(&self) -> &Arc<Pool<Unreachable>> {
            &self.0
        }

        async fn renew_batch(&self, claims: &[Claim], _sent: &AtomicBool) -> Result<HashMap<Owner, Lease>> {
            let renewed = claims.iter().filter(|claim| claim.name.as_str() != LOCKED);
            Ok(renewed.map(|claim| (claim.owner, Lease::new(Moment::now(), claim.lease))).collect())
        }

        async fn renew(&self, _claim: &Claim, _sent: &AtomicBool) -> Result<Renewal> {
            std::future::pending().await
        }
    }

    /// A lock whose row another transaction has locked for ever.
    const LOCKED: &str = "locked";

    fn claim(name: &str) -> Claim {
        Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), Duration::from_secs(10))
    }

    #[tokio::test]
    async fn a_locked_row_delays_no_other_renewal() {
        let renewals = Renewals(Arc::new(Requests(Pool::new(Arc::new(Unreachable), 1))));
        let answers = renewals.send(&[claim(LOCKED), claim("free")]).await.unwrap();
        assert!(matches!(answers[..], [None, Some(Renewal::Kept(_))]), "{answers:?}");
    }

    #[tokio::test]
    async fn only_compatible_renewals_share_a_batch() {
        let renewals = Renewals(Arc::new(Requests(Pool::new(Arc::new(Unreachable), 1))));
        let reader = |name| claim(name).sharing(Shares::new(1).unwrap());
        let mut longer = claim("b");
        longer.lease *= 2;
        for (batch, next, fits) in [
            (vec![claim("a")], claim("b"), true),
            (vec![claim("a"); MAX_CLAIMS], claim("b"), false),
            (vec![claim(&"a".repeat(255)); 32], claim(&"b".repeat(255)), false),
            (vec![claim("a")], longer, false),
            (vec![claim("a")], reader("a"), false),
            (vec![reader("a")], claim("a"), false),
            (vec![reader("a")], reader("a"), true),
            (vec![reader("a")], reader("b"), false),
        ] {
            assert_eq!(renewals.fits(&batch, &next), fits, "{next:?}");
        }
    }
}
