//! Helpers that several groups of cases share.

use std::{
    io,
    panic::resume_unwind,
    pin::pin,
    thread,
    time::{Duration, SystemTime},
};

use lock_core::{
    ErrorKind, FencingToken, Name, Options,
    backend::{Attempt, Moment, RecordWrite, Shares},
    state::RecordVersion,
};
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    runtime::{Builder, Runtime},
    task::block_in_place,
};

use crate::{
    Test,
    case::{Failure, Outcome},
    client::Client,
    held::Held,
    poll_times::poll_times,
    raw_client::RawClient,
    raw_store::RawStore,
    soak::stalls::Stalls,
};

/// Waits until `condition` returns `true`.
pub(super) async fn until(test: &Test, what: &str, condition: impl Fn() -> bool + Send + Sync) -> Outcome {
    let so = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    test.within(20.0, what, so).await
}

/// Waits until the client has made `count` renewals. Fails as soon as it has lost a lock, and says if the machine stalled.
pub(super) async fn renewals_reach(test: &Test, client: &Client, count: u64) -> Outcome {
    let (statistics, stalls) = (|| client.locks.statistics(), Stalls::start());
    until(test, "renewals", || statistics().renewals >= count || statistics().lost > 0).await?;
    expect!(statistics().lost == 0, "lost a lock; longest stall {:?}, {:?}", stalls.worst(), statistics());
    Ok(())
}

/// Returns a ttl that is long enough to keep a lock even if a loaded machine delays a renewal.
pub(super) fn medium_ttl(test: &Test) -> Duration {
    test.ttls(2.0).max(Duration::from_secs(3))
}

/// Returns options whose lease survives a delayed renewal, but can still expire during a case.
pub(super) fn medium_lease_options(test: &Test) -> Options {
    let ttl = medium_ttl(test);
    test.options().with_ttl(ttl).with_request_timeout(2 * ttl)
}

/// Checks continuously that the lock stays held for `of_ttl` times its ttl.
pub(super) async fn held_throughout(test: &Test, held: &Held, of_ttl: f64) -> Outcome {
    let until = Moment::now() + held.ttl().mul_f64(of_ttl);
    while Moment::now() < until {
        if !held.check_held() {
            return Err(Failure::new(format!("lost while it was held: {}", held.ended().await)));
        }
        test.sleep_ttls(0.02).await;
    }
    Ok(())
}

/// Returns a client whose leases outlast a short fault.
pub(super) async fn outage_proof_client(test: &Test) -> Result<Client, Failure> {
    test.client_with(test.options().with_ttl(test.ttls(10.0))).await
}

/// Returns the number of acquire requests that were answered without an error.
pub(super) fn successful_answers(client: &Client) -> u64 {
    let acquire = client.locks.statistics().acquire;
    acquire.answers - acquire.errors
}

/// Waits for the first request that the client sends after this call.
pub(super) fn next_request(client: &Client) -> impl Future<Output = ()> {
    let before = client.link.requests().total;
    client.link.sent(move |requests| requests.total > before)
}

/// Runs a future on a current-thread runtime in a new thread, and blocks until it completes.
pub(super) async fn on_a_thread<F: Future<Output = Outcome>>(
    work: impl FnOnce() -> F + Send + 'static,
) -> Outcome {
    let ended = thread::spawn(move || current_thread()?.block_on(work()));
    block_in_place(|| ended.join()).unwrap_or_else(|panic| resume_unwind(panic))
}

pub(super) fn current_thread() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Returns the CPU time that the current thread has used.
pub(super) fn cpu_time() -> io::Result<Duration> {
    clock_gettime(ClockId::ThreadCPUTime).try_into().map_err(io::Error::other)
}

/// Builds the record write with this sequence number, as a guard with this token would send it.
pub(super) fn write(token: FencingToken, write: u32, value: &str) -> RecordWrite {
    RecordWrite::new("", value.as_bytes(), RecordVersion::new(token, write))
}

/// Returns the clock-based token of a server whose clock is `ahead` of this machine's.
pub(super) fn token_in(ahead: Duration) -> Result<u64, Failure> {
    Ok((SystemTime::UNIX_EPOCH.elapsed()? + ahead).as_micros().try_into()?)
}

/// Returns how long a lock may stay taken after its lease has ended.
pub(super) fn allowance(test: &Test) -> Duration {
    test.fixture().guarantees().expiry_lag + margin(test)
}

/// Returns how late a server's expiry timer may fire under load.
fn margin(test: &Test) -> Duration {
    (3 * test.fixture().guarantees().expiry_lag).min(Duration::from_secs(3)) + Duration::from_millis(200)
}

/// Sleeps until a lease that begins now has certainly ended on the server.
///
/// A backend declares the lag of its longest lease. If the server limits leases, waiting for that lag could use up the
/// case's long claims, so this function then watches a lease of the same length on another lock.
pub(super) async fn sleep_past(test: &Test, lease: Duration) -> Outcome {
    let stalls = Stalls::start();
    tokio::select! {
        () = tokio::time::sleep(lease + allowance(test)) => {}
        watched = watch_a_lease_end(test, lease), if test.sent.limit().is_some() => watched?,
    }
    tokio::time::sleep(stalls.worst()).await;
    Ok(())
}

async fn watch_a_lease_end(test: &Test, lease: Duration) -> Outcome {
    let client = test.raw_client().await?;
    let mut watched = test.claim(&test.name());
    let rival = test.claim(&watched.name);
    watched.lease = lease;
    client.held(&watched).await?;
    tokio::time::sleep(lease).await;
    while matches!(client.attempt(&rival).await?, Attempt::Busy(_)) {
        tokio::time::sleep(margin(test) / 10).await;
    }
    client.release_with_retries(&rival).await?;
    tokio::time::sleep(margin(test)).await;
    Ok(())
}

/// Returns `true` if the lock is in a store without timestamps, whose leases count from a client's first read.
pub(super) async fn counts_from_first_look(
    test: &Test,
    client: &RawClient,
    name: &Name,
) -> Result<bool, Failure> {
    let Some(store) = RawStore::behind(client.handle(), &test.claim(name)).await? else { return Ok(false) };
    Ok(store.read(name).await?.is_some_and(|found| found.stamp.and(found.now).is_none()))
}

/// The maximum number of `await` points at which a case pauses or drops a request.
pub(super) const MOST_POLLS: usize = 12;

/// Polls `paused` `polls` times, runs `between`, and then completes both. If `paused` finishes within those polls,
/// returns `None` without running `between`.
pub(super) async fn interleave<A: Send, B: Send>(
    paused: impl Future<Output = A> + Send,
    polls: usize,
    between: impl Future<Output = B> + Send,
) -> Option<(A, B)> {
    let (mut paused, mut between) = (pin!(paused), pin!(between));
    if poll_times(&mut paused, polls).await.is_some() {
        return None;
    }
    // Let whatever the paused request has sent reach the server first, because only a stale answer can mislead it.
    tokio::time::sleep(Duration::from_millis(10)).await;
    // Resume the paused request if `between` does not finish soon. It may be waiting for something that the paused
    // request holds, such as a row lock.
    Some(match tokio::time::timeout(Duration::from_millis(300), &mut between).await {
        Ok(output) => (paused.await, output),
        Err(_) => tokio::join!(paused, between),
    })
}

/// Unwraps a list of lock names. If the store does not support listing, the case ends as not tested.
pub(super) fn listed(names: lock_core::Result<Vec<Name>>) -> Result<Vec<Name>, Failure> {
    match names {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            Err(Failure::untested("the backend cannot list its locks"))
        }
        names => Ok(names?),
    }
}

/// Returns the shares of a writer, and those of a reader if the backend has shared locks.
pub(super) fn writer_and_reader(test: &Test) -> Vec<Shares> {
    [Shares::ALL].into_iter().chain(test.fixture().guarantees().shares.then_some(Shares::ONE)).collect()
}
