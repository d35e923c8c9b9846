use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use lock_core::backend::{BackgroundThread, Moment, Mutex, Owner};
use tokio::{
    sync::{Notify, mpsc},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    error::{Failure, Outcome},
    lease::{Lease, seconds},
    requests::Requests,
};

/// How many idle leases of one length are kept.
const MAX_IDLE: usize = 8;
/// How many there may be for a moment. A batch ends many claims at once, and the next one needs as many leases.
const MAX_WITH_SURPLUS: usize = 256;
/// How long the surplus is kept if no claim uses it.
const SURPLUS_KEPT: Duration = Duration::from_secs(1);
/// An idle lease is revoked if no claim has used it for this many times its length.
const UNUSED_LENGTHS: u32 = 8;
/// A longer lease is revoked instead of kept, because it would outlive a killed process by its length.
const MAX_LENGTH: Duration = Duration::from_secs(10 * 60);
/// The timeout of the pool's own requests. A request that was given up may still arrive within this time.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Queued revocations wait while this many of the pool's tasks are running. The limit is low because
/// revocations are not urgent and share a connection with lock renewals.
const AT_ONCE: usize = 8;

/// Idle leases that were granted before a claim needs them. So an acquire is one write on the server.
///
/// Only one claim at a time uses a lease, so a claim that nobody renews ends by itself. A lease returns to
/// the pool only if its key is deleted, and no request is under way that could attach another key to it.
pub(crate) struct LeasePool {
    idle: Arc<IdleLeases>,
    revocations: mpsc::UnboundedSender<Revocation>,
}

/// A lease to revoke.
struct Revocation {
    lease: Lease,
    /// Whether the request that grants the lease may arrive later than the one that revokes it.
    may_be_granted_later: bool,
}

#[derive(Default)]
struct IdleLeases {
    leases: Mutex<Vec<IdleLease>>,
    /// Whether the background task found the pool empty and must be woken when a lease is added.
    is_unattended: AtomicBool,
    added: Notify,
}

struct IdleLease {
    lease: Lease,
    /// When its last claim ended.
    unused_since: Moment,
}

impl LeasePool {
    /// Idle leases are renewed on the background thread. They are revoked when the pool is dropped.
    pub(crate) fn new(requests: Requests, thread: Arc<BackgroundThread>) -> Self {
        let (revocations, received) = mpsc::unbounded_channel();
        let idle = Arc::new(IdleLeases::default());
        let task = maintain(requests, idle.clone(), received);
        thread.runtime().clone().spawn(async move {
            task.await;
            // The thread must run until all leases are revoked.
            drop(thread);
        });
        Self { idle, revocations }
    }

    /// Returns a lease of at least this length that no claim uses. Requests a new one if there is none.
    pub(crate) async fn take(&self, requests: &Requests, length: Duration) -> Result<Lease, Failure> {
        let requested = seconds(length);
        if let Some(lease) = self.idle.take(requested) {
            return Ok(Lease { needs_check: true, ..lease });
        }
        // If there is no connection, nothing is sent, and nothing has to be revoked.
        requests.connections.connection().await?;
        let id = random_id()?;
        let mut grant = PendingGrant { pool: self, id: Some(id), requested };
        let granted = requests.grant(id, requested).await;
        if !granted.as_ref().is_err_and(|failure| failure.outcome == Outcome::Unknown) {
            grant.id = None;
        }
        granted
    }

    /// Returns a lease to the pool. It must have no key, and no request may be under way that uses it.
    pub(crate) fn put(&self, lease: Lease) {
        let can_be_kept = lease.length() <= MAX_LENGTH && lease.is_usable();
        if !can_be_kept || !self.idle.put(IdleLease { lease, unused_since: Moment::now() }) {
            self.revoke(lease);
        }
    }

    /// Revokes the idle leases, and waits for the answers. A lease expires by itself if its request fails.
    pub(crate) async fn revoke_idle(&self, requests: &Requests) {
        let mut revoking = JoinSet::new();
        for IdleLease { lease, .. } in self.idle.leases.lock().drain(..) {
            let requests = requests.clone();
            revoking.spawn(async move { requests.revoke(lease.id).await });
        }
        while revoking.join_next().await.is_some() {}
    }

    /// Revokes a lease in the background. This deletes its keys.
    pub(crate) fn revoke(&self, lease: Lease) {
        // If the background runtime has shut down, the lease expires by itself.
        let _ = self.revocations.send(Revocation { lease, may_be_granted_later: false });
    }
}

/// A lease that was requested. Dropping this revokes the lease, unless the server has answered.
struct PendingGrant<'a> {
    pool: &'a LeasePool,
    id: Option<i64>,
    requested: i64,
}

impl Drop for PendingGrant<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let lease = Lease::assumed(id, self.requested);
            let _ = self.pool.revocations.send(Revocation { lease, may_be_granted_later: true });
        }
    }
}

fn random_id() -> Result<i64, Failure> {
    let random = Owner::random().map_err(|error| Failure { error, outcome: Outcome::Refused })?;
    let [a, b, c, d, e, f, g, h, ..] = *random.as_bytes();
    Ok((i64::from_be_bytes([a, b, c, d, e, f, g, h]) & i64::MAX).max(1))
}

impl IdleLeases {
    /// Takes the lease that was used last, so that the others are not used any more and can be revoked.
    fn take(&self, requested: i64) -> Option<Lease> {
        let mut leases = self.leases.lock();
        let index =
            leases.iter().rposition(|idle| idle.lease.requested == requested && idle.lease.is_usable())?;
        Some(leases.remove(index).lease)
    }

    /// Returns `false` if there is no room for the lease.
    fn put(&self, idle: IdleLease) -> bool {
        let mut leases = self.leases.lock();
        let others = count_like(&leases, &idle);
        if others >= MAX_WITH_SURPLUS {
            return false;
        }
        leases.push(idle);
        drop(leases);
        if self.is_unattended.swap(false, Ordering::AcqRel) || others == MAX_IDLE {
            self.added.notify_one();
        }
        true
    }

    /// When the first lease must be renewed.
    fn next_renewal(&self) -> Option<Moment> {
        self.leases.lock().iter().map(|idle| idle.lease.since + idle.lease.length() / 4).min()
    }

    /// Takes the leases that must be renewed now.
    fn take_due(&self) -> Vec<IdleLease> {
        self.leases.lock().extract_if(.., |idle| idle.lease.age() >= idle.lease.length() / 4).collect()
    }

    /// When the oldest lease of the surplus must be revoked.
    fn next_surplus(&self) -> Option<Moment> {
        oldest_surplus(&self.leases.lock()).map(|(_, end)| end)
    }

    /// Takes a lease of the surplus that must be revoked now.
    fn take_surplus(&self) -> Option<Lease> {
        let mut leases = self.leases.lock();
        let (index, _) = oldest_surplus(&leases).filter(|(_, end)| *end <= Moment::now())?;
        Some(leases.remove(index).lease)
    }
}

/// Returns the index of the first lease of whose length there are too many, and until when it is kept.
fn oldest_surplus(leases: &[IdleLease]) -> Option<(usize, Moment)> {
    let index = leases.iter().position(|idle| count_like(leases, idle) > MAX_IDLE)?;
    Some((index, leases[index].unused_since + SURPLUS_KEPT))
}

/// Counts the leases with the same length as this one.
fn count_like(leases: &[IdleLease], idle: &IdleLease) -> usize {
    leases.iter().filter(|other| other.lease.requested == idle.lease.requested).count()
}

/// Renews idle leases, and revokes those that are sent for it. When the pool is dropped, revokes all.
async fn maintain(
    requests: Requests,
    idle: Arc<IdleLeases>,
    mut revocations: mpsc::UnboundedReceiver<Revocation>,
) {
    let mut tasks = JoinSet::new();
    loop {
        let next = idle.next_renewal();
        if next.is_none() {
            idle.is_unattended.store(true, Ordering::Release);
            // A lease may have been added before that.
            if idle.next_renewal().is_some() {
                continue;
            }
        }
        tokio::select! {
            revocation = revocations.recv(), if tasks.len() < AT_ONCE => match revocation {
                Some(revocation) => drop(tasks.spawn(revoke(requests.clone(), revocation))),
                None => break,
            },
            Some(_) = tasks.join_next() => {}
            () = idle.added.notified() => {}
            () = sleep_until(idle.next_surplus()), if tasks.len() < AT_ONCE => {
                if let Some(lease) = idle.take_surplus() {
                    tasks.spawn(revoke(requests.clone(), Revocation { lease, may_be_granted_later: false }));
                }
            }
            () = sleep_until(next) => {
                for due in idle.take_due() {
                    tasks.spawn(renew(requests.clone(), idle.clone(), due));
                }
            }
        }
    }
    loop {
        // Leases that are being renewed return to the pool, so look again after each task.
        for IdleLease { lease, .. } in idle.leases.lock().drain(..) {
            tasks.spawn(revoke(requests.clone(), Revocation { lease, may_be_granted_later: false }));
        }
        if tasks.join_next().await.is_none() {
            return;
        }
    }
}

async fn sleep_until(moment: Option<Moment>) {
    match moment {
        Some(moment) => sleep(moment.saturating_since(Moment::now())).await,
        None => std::future::pending().await,
    }
}

/// Renews an idle lease and returns it to the pool. Revokes it if it is not needed any more.
async fn renew(requests: Requests, idle: Arc<IdleLeases>, due: IdleLease) {
    let IdleLease { lease, unused_since } = due;
    let unused = Moment::now().saturating_since(unused_since);
    if unused < lease.length() * UNUSED_LENGTHS
        && let Ok(Ok(Some(lease))) = timeout(TIMEOUT, requests.keep_idle_alive(lease)).await
        // Other leases may have taken its room in the meantime.
        && idle.put(IdleLease { lease, unused_since })
    {
        return;
    }
    revoke(requests, Revocation { lease, may_be_granted_later: false }).await;
}

/// Repeats the request until the server answers or the lease has expired. If the lease may be granted later
/// and is not there yet, revokes it once more.
async fn revoke(requests: Requests, revocation: Revocation) {
    let Revocation { lease, mut may_be_granted_later } = revocation;
    let mut pause = Duration::from_millis(20);
    while !lease.has_expired() {
        match timeout(TIMEOUT, requests.revoke(lease.id)).await {
            Ok(Ok(false)) if may_be_granted_later => (may_be_granted_later, pause) = (false, TIMEOUT),
            Ok(Ok(_)) => return,
            Ok(Err(failure)) if !failure.error.is_transient() => return,
            Ok(Err(_)) | Err(_) => {}
        }
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}
