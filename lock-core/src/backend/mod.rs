//! Everything that the author of a backend needs.
//!
//! A backend implements [`Backend`], three requests on a [`Claim`], and exports a [`Driver`], which makes a
//! backend of a URL. [`memory`](crate::memory) is the shortest one. The crate `lock-conformance` tests any
//! backend.

pub(crate) mod config;
pub(crate) mod contract;
pub(crate) mod network;
mod platform;
mod scratch;
mod support;

use std::{any::Any, fmt, sync::Arc};

use async_trait::async_trait;

pub(crate) use self::platform::clock::{is_time_paused, time_of_day};
pub(crate) use self::support::{
    backoff::Backoff,
    list_progress::watch_list,
    round_trips::{MAX_ROUND_TRIPS, watch_round_trips},
};
pub use self::{
    config::{
        address::Address,
        authority::Authority,
        files::{read_file, read_limited},
        login::Login,
        masked_url::MaskedUrl,
        password::{Password, hide_password},
        tls::{ClientCertificate, Tls, TlsMode, TlsSpelling},
        url::Url,
    },
    contract::{
        answers::{Attempt, Busy, Grant, Notification, RecordNotification, Release, Renewal},
        claim::Claim,
        driver::{Connecting, Driver, connecting},
        lease::{Lease, lease_in},
        owner::Owner,
        record_write::{RecordWrite, WriteDecision, Written},
        renew_signal::{RenewNotifier, RenewSignal},
        server_info::{Finding, ServerInfo},
        shares::Shares,
    },
    platform::{
        clock::{Clock, Moment, PausedClock, Sleep, SystemClock},
        mutex::Mutex,
        random::random_part,
        runtime::{current_runtime, runtime_shut_down},
    },
    scratch::{Namespace, Scratch},
    support::{
        background_thread::BackgroundThread,
        backoff::reconnect_pause,
        batches::{Batch, Batched, Batches, Turn},
        connections::Connections,
        hints::Hints,
        lazy_connection::LazyConnection,
        list_progress::locks_examined,
        pending_releases::{PendingRelease, PendingReleases},
        round_trips::round_trip_done,
        shared_attempt::SharedAttempt,
        tokens::check_token_floor,
    },
};
pub use crate::duration::parse_duration;
use crate::{
    Error, ErrorKind, FencingToken, Name, Result,
    guarantees::Guarantees,
    state::{LockStatus, Record},
};

/// The interface through which polylock acquires, renews and releases locks on a server.
///
/// polylock does everything else, the same for every backend: waiting, timeouts, retries, renewal, loss,
/// cleanup after cancellation, statistics and tracing. It relies on these laws. Each is a case of the
/// conformance suite with the same name.
///
/// 1. **Named by the caller.** The server's data of a claim can be found by the claim's name and owner. What
///    a backend remembers in memory only makes it faster, except for what it needs to keep law 7.
/// 2. **Idempotent.** While a claim lives, a request can be repeated. The answer and the fencing token stay
///    the same. After its lease has ended, the same owner can be granted the lock again, with a larger token.
/// 3. **Never waits for another owner.** A busy lock is answered immediately. Waiting happens in the
///    [`Notification`]. The backend subscribes first and then looks at the lock, so that no release between
///    the two is missed. A notification may come early, late or never. After it is dropped, the subscription
///    ends soon.
/// 4. **Exact.** Releasing an absent claim returns [`Release::Absent`]. No request affects the claim of
///    another owner, except that a release may hand the lock to the next in the queue. A renewal never
///    creates a claim.
/// 5. **Droppable.** The future of a request can be dropped at any `await`. What it leaves on the server is
///    removed by `release`, or when the lease ends.
/// 6. **Honest.** Only an answer of the server leads to `Held`, `Lost` or `Absent`. A claim that was never
///    sent is `Absent`, too. After an error it is unknown whether the request had an effect.
/// 7. **In order.** After a release is answered, no earlier request of the same claim has an effect, even if
///    it was given up and reaches the server late. polylock sends such a release on the runtime that sent the
///    earlier request, unless a later one was answered there. A backend sends both on one ordered connection,
///    or makes sure that the earlier request cannot arrive any more. The case is
///    `recovery::a_request_that_arrives_late_takes_no_lock`. A crash of the server may undo a release that has left the
///    lock free. The lock then ends with its lease.
/// 8. **Alive.** `acquire` (held or queued) and `renew` keep the claim for a further lease. With
///    [`claim.queue`](Claim::queue) off, a busy lock leaves nothing on the server.
///
/// Every [`Lease`] says from when it counts. A backend leaves timeouts and retries to polylock, which drops a
/// request that takes too long. One that needs several round trips calls [`round_trip_done`] after each. The backend may repeat a request that had no effect, or an idempotent one whose
/// connection broke. polylock sends one request of a claim at a time, except that a record may be written while
/// the claim is renewed. With [`Batches`], a backend sends the requests of many claims in one.
///
/// Shared locks, records, status and eviction are optional. A backend that supports them says so in its
/// [`Guarantees`]. Records have laws of their own, which are tested as well:
///
/// 9. **Only the holder writes.** The server checks in one step that the claim holds the lock under the token
///    of the write, and writes. A claim that only waits, or has lost the lock, is refused.
/// 10. **Versions decide.** Every write follows [`RecordWrite::decide`]. So a write can be repeated, and one
///    that arrives late replaces nothing newer.
/// 11. **Beside the lock.** A record changes neither the holder nor the queue, and leaves the lease as it is. Only
///    a write that overlaps a renewal may renew once more. A record stays when the lock is released, for
///    [`Record::LIFETIME`] after its last write, and through every restart of the server that exclusion survives.
/// 12. **Watched before it is read.** [`watch_record`](Self::watch_record) subscribes before it returns, so
///    that no change between it and the next read is missed. It costs nothing for locks whose records nobody
///    follows. Like the notification of a busy lock, this one may come early, late or never.
#[async_trait]
#[allow(unused_variables, reason = "the defaults of the optional requests use none")]
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// Returns the backend's guarantees, based on as much of the server's configuration as it can read.
    fn guarantees(&self) -> Guarantees;

    /// Waits until the backend can send a request for the lock `name`. A backend that connects to a server must
    /// implement this.
    ///
    /// polylock calls this before each [`acquire`](Self::acquire). If it fails or takes too long, nothing was
    /// sent, and nothing has to be released. This spares the server a release for every attempt that was made
    /// during an outage.
    ///
    /// # Errors
    ///
    /// There is no connection. The error says why.
    async fn ready(&self, name: &Name) -> Result<()> {
        Ok(())
    }

    /// Asks for the lock. If it is busy, keeps the claim in the server's queue, if there is one.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn acquire(&self, claim: &Claim) -> Result<Attempt>;

    /// Extends the lease of a claim that holds the lock.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn renew(&self, claim: &Claim) -> Result<Renewal>;

    /// Removes the claim, whether it is held, queued, or never reached the server.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn release(&self, claim: &Claim) -> Result<Release>;

    /// Reads the lock's record with the given [key](RecordWrite::key).
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn read_record(&self, name: &Name, key: &str) -> Result<Option<Record>> {
        Err(unsupported(self.guarantees(), "records"))
    }

    /// Subscribes to changes of a record. Returns `None` if the server has no notifications, in which case polylock
    /// polls.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn watch_record(&self, name: &Name, key: &str) -> Result<Option<RecordNotification>> {
        Ok(None)
    }

    /// Replaces a record of the claim's lock, if the claim holds the lock.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written> {
        Err(unsupported(self.guarantees(), "records"))
    }

    /// Lists the keys of a lock's records in any order, possibly including expired ones. This may scan the whole
    /// server, so only [`Lock::copy_to`](crate::Lock::copy_to) calls it.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn record_keys(&self, name: &Name) -> Result<Vec<String>> {
        Err(unsupported(self.guarantees(), "a list of records"))
    }

    /// Lists the record keys of several locks in one pass, as pairs of a lock and a key, in any order.
    ///
    /// Implement this if [`record_keys`](Self::record_keys) has to scan the whole server, and call [`locks_examined`]
    /// after each page. The default returns `None`, and polylock then asks for each lock separately.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn scan_record_keys(&self, names: &[Name]) -> Result<Option<Vec<(Name, String)>>> {
        Ok(None)
    }

    /// Makes the fencing tokens of later grants of a lock larger than `floor`. It may do nothing while the lock is
    /// held, and never changes the token of a holder.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unsupported`] if the server alone chooses the tokens. Or it refused the request or did not answer.
    async fn raise_token(&self, name: &Name, floor: FencingToken) -> Result<()> {
        Err(unsupported(self.guarantees(), "raising its fencing tokens"))
    }

    /// Lists the claims of a lock. Changes nothing.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn status(&self, name: &Name) -> Result<LockStatus> {
        Err(unsupported(self.guarantees(), "the status of a lock"))
    }

    /// Lists the locks that have a holder or a waiter and whose names start with `prefix`, in any order. This may scan
    /// the whole server, so it is meant for interactive use. If your backend reads the list in pages, call
    /// [`locks_examined`] after each page.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn names(&self, prefix: &str) -> Result<Vec<Name>> {
        Err(unsupported(self.guarantees(), "a list of locks"))
    }

    /// Marks the claim of this owner if it holds the lock, so that its next renewal returns
    /// [`Renewal::Evicted`]. Returns `false` if it does not hold the lock.
    ///
    /// The lock passes on when the claim is released or its lease ends, never because of the mark.
    ///
    /// # Errors
    ///
    /// The server refused the request or did not answer.
    async fn evict(&self, name: &Name, owner: Owner) -> Result<bool> {
        Err(unsupported(self.guarantees(), "eviction"))
    }

    /// Returns the server's version, the connection's TLS mode, and any missing permissions or risky settings. This
    /// must not change anything on the server.
    ///
    /// # Errors
    ///
    /// The server did not answer.
    async fn server_info(&self) -> Result<ServerInfo> {
        Ok(ServerInfo::default())
    }

    /// Closes the connections gracefully if the protocol allows it, so that the server does not log them as aborted.
    ///
    /// polylock calls this when it has nothing more to send, on any runtime, and gives it 500 ms. The
    /// application's runtime may be shutting down then, and run no task any more. It may be called more than once. A
    /// backend that is shared with others must connect again for a later request.
    async fn close(&self) {}
}

/// The error of an optional request that a backend does not support.
fn unsupported(guarantees: Guarantees, what: &str) -> Error {
    let text = format!("{} does not support {what}", guarantees.backend);
    Error::new(ErrorKind::Unsupported, text)
}

/// Boxes a backend, unless it is boxed already. A second box would cost every request another allocation.
pub(crate) fn boxed(backend: impl Backend) -> Box<dyn Backend> {
    let mut backend = Some(backend);
    let already = (&mut backend as &mut dyn Any).downcast_mut::<Option<Box<dyn Backend>>>();
    // Only one of the two takes the backend.
    already.and_then(Option::take).unwrap_or_else(|| Box::new(backend.expect("the backend was not taken")))
}

crate::forward_backend!(impl[B: Backend + ?Sized] for Arc<B>, self => (**self));
crate::forward_backend!(impl[B: Backend + ?Sized] for Box<B>, self => (**self));
