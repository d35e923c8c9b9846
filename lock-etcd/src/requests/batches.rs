use etcd_client::{Compare, Txn, TxnOp, TxnOpResponse, TxnResponse};
use lock_core::{
    Result,
    backend::{Batch, Batched, Claim},
};

use super::{Requests, txn_limit::TxnLimit};
use crate::{
    connection::{
        error::{self, Failure},
        rpc::Rpc,
    },
    keys::Keys,
    lease::Lease,
    queue::{self, Enqueued},
};

/// Acquires or releases many uncontended locks in one transaction.
///
/// The answer to each write is the transaction's revision. A batch contains each lock only once, so no two keys in a
/// queue have the same revision. A delayed batch is as harmless as a delayed single request: it cannot create a key
/// whose lease has been revoked, and it deletes a key only if the owner matches.
pub(crate) struct Transactions {
    rpc: Rpc,
    limit: TxnLimit,
}

/// The creation or deletion of one lock's uncontended key.
pub(crate) struct Write {
    kind: Kind,
    queue: String,
    conditions: Vec<Compare>,
    operation: TxnOp,
}

/// The kind of a write. A batch never mixes the two kinds.
///
/// When its storage fills up, etcd can execute a transaction that creates keys and still report a refusal. A repeated
/// acquire then finds its key, but a repeated release would wrongly report that its key was missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Acquire,
    Release,
}

impl Requests {
    /// Takes a free lock together with concurrent claims. Calls `alone` if there are none, or if the lock is taken.
    pub(crate) async fn acquire_in_batch_or<F>(
        &self,
        claim: &Claim,
        keys: &Keys,
        lease: Lease,
        alone: impl FnOnce() -> F,
    ) -> Result<Enqueued, Failure>
    where
        F: Future<Output = Result<Enqueued, Failure>>,
    {
        // `_turn` keeps a permit while this claim sends its own request, so that concurrent claims form a batch.
        let mut _turn = None;
        if claim.fresh {
            let joined = self.batches().join(claim, || Write::acquire(claim, keys, lease));
            match joined.await.map_err(error::batch_failed)? {
                Batched::Answered(created) => return Ok(Enqueued::Uncontended(created)),
                Batched::Alone(turn) => _turn = Some(turn),
            }
        }
        alone().await
    }

    /// Deletes an uncontended key together with concurrent claims, or else calls `alone`. Returns `true` if the key
    /// existed.
    pub(crate) async fn release_in_batch_or<F>(
        &self,
        claim: &Claim,
        keys: &Keys,
        alone: impl FnOnce() -> F,
    ) -> Result<bool, Failure>
    where
        F: Future<Output = Result<bool, Failure>>,
    {
        match self.batches().join(claim, || Write::release(keys)).await.map_err(error::batch_failed)? {
            Batched::Answered(_) => Ok(true),
            Batched::Alone(_turn) => alone().await,
        }
    }
}

impl Transactions {
    pub(crate) fn new(rpc: Rpc) -> Self {
        Self { rpc, limit: TxnLimit::new() }
    }
}

impl Write {
    /// Creates the uncontended key if the queue is empty.
    fn acquire(claim: &Claim, keys: &Keys, lease: Lease) -> Self {
        let (conditions, operation) =
            (vec![queue::is_empty(keys)], queue::put_claim(&keys.uncontended, claim, lease));
        Self { kind: Kind::Acquire, queue: keys.queue.clone(), conditions, operation }
    }

    /// Deletes the uncontended key if it belongs to the claim.
    fn release(keys: &Keys) -> Self {
        let (conditions, operation) =
            (queue::has_uncontended(keys).into(), TxnOp::delete(&*keys.uncontended, None));
        Self { kind: Kind::Release, queue: keys.queue.clone(), conditions, operation }
    }
}

impl Batch for Transactions {
    type Request = Write;
    type Answer = i64;

    const UNDER_WAY: usize = 4;

    fn fits(&self, batch: &[Write], next: &Write) -> bool {
        (batch.len() + 1) * next.conditions.len() <= self.limit.get()
            && batch.iter().all(|write| write.kind == next.kind && write.queue != next.queue)
    }

    async fn send(&self, writes: &[Write]) -> Result<Vec<Option<i64>>> {
        match self.rpc.txn(transaction(writes)).await {
            Ok(answer) => Ok(revisions(&answer, writes.len())?),
            Err(failure) => {
                self.limit.batch_failed(writes.iter().map(|write| write.conditions.len()).sum(), failure)
            }
        }
    }
}

/// Builds a transaction that performs all writes if all their conditions hold. Otherwise, each write runs as a nested
/// transaction with its own conditions.
///
/// Nested transactions alone are not enough, because etcd 3.4.23 and 3.5.16 check neither permissions nor the quota for
/// them. These versions do check both branches of the outer transaction.
fn transaction(writes: &[Write]) -> Txn {
    let nested =
        |write: &Write| Txn::new().when(write.conditions.clone()).and_then([write.operation.clone()]);
    Txn::new()
        .when(writes.iter().flat_map(|write| write.conditions.iter().cloned()).collect::<Vec<_>>())
        .and_then(writes.iter().map(|write| write.operation.clone()).collect::<Vec<_>>())
        .or_else(writes.iter().map(nested).map(TxnOp::txn).collect::<Vec<_>>())
}

/// Returns the transaction's revision for each write that succeeded, and `None` for the other writes.
fn revisions(answer: &TxnResponse, writes: usize) -> Result<Vec<Option<i64>>, Failure> {
    let revision = answer.header().ok_or_else(error::unexpected_answer)?.revision();
    if answer.succeeded() {
        return Ok(vec![Some(revision); writes]);
    }
    let read = |part| match part {
        TxnOpResponse::Txn(nested) => Ok(nested.succeeded().then_some(revision)),
        _ => Err(error::unexpected_answer()),
    };
    answer.op_responses().into_iter().map(read).collect()
}
