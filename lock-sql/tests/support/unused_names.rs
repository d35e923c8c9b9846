//! Checks of locks whose names are used only once. Both SQL backends run these checks.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lock_conformance::support::{TIMEOUT, busy, held, until};
use lock_core::{
    FencingToken, Name,
    backend::{Backend, Claim, Owner, RecordWrite, Release},
    state::RecordVersion,
};

use crate::lock_batches::{LOCKS, acquire_all, claims, release_all};

/// How much the fencing tokens grow in a day.
pub(crate) const DAY: u64 = 86_400_000_000;

fn claim(name: &str) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), 4 * TIMEOUT).fresh(true)
}

/// Returns the microseconds since the Unix epoch.
fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros().try_into().unwrap()
}

/// Waits for the next day if midnight (UTC) is less than two minutes away. Call this before the test acquires a lock.
///
/// A row stores only the date of its last use, so a row that is just young enough to keep becomes too old at midnight.
/// The tests must finish within two minutes in any case, because their leases are no longer than that.
pub(crate) async fn avoid_midnight() {
    while Duration::from_micros(DAY - now() % DAY) < 4 * TIMEOUT {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

pub(crate) async fn lock_and_unlock(backend: &impl Backend, name: &str) -> FencingToken {
    let claim = claim(name);
    let token = held(backend, &claim).await.token;
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
    token
}

/// Uses so many new names that the backend expects the next name to be new too, and has prepared its statements.
pub(crate) async fn use_new_names(backend: &impl Backend, prefix: &str) {
    for number in 0..40 {
        lock_and_unlock(backend, &format!("{prefix}/{number}")).await;
    }
}

pub(crate) async fn a_name_that_only_seems_new_keeps_its_holder_and_its_token<B: Backend>(
    [ours, theirs]: [B; 2],
) {
    let (ahead, holders) = (FencingToken::new(1 << 60), claims("held"));
    theirs.raise_token(&Name::new("ahead").unwrap(), ahead).await.unwrap();
    acquire_all(&theirs, &holders[50..52]).await;

    use_new_names(&ours, "first").await;
    assert!(lock_and_unlock(&ours, "ahead").await > ahead);
    use_new_names(&ours, "second").await;
    busy(&ours, &claim("held50")).await;

    use_new_names(&ours, "third").await;
    let earlier = lock_and_unlock(&theirs, "held52").await;
    let mut batch = claims("held");
    batch.remove(50);
    let check = async |claim: &Claim| match claim.name.as_str() {
        "held51" => drop(busy(&ours, claim).await),
        _ => assert!(held(&ours, claim).await.token > earlier),
    };
    join_all(batch.iter().map(check)).await;
}

/// `connect` must set `keep_unused=25h`. `age` moves the dates and tokens of all rows back by a day, `expire` ends a
/// lock's lease, and `names` returns the sorted names of all rows.
pub(crate) async fn the_cleanup_deletes_only_what_nobody_needs<B: Backend>(
    connect: impl AsyncFn() -> B,
    age: impl Fn(),
    expire: impl Fn(&str),
    names: impl Fn() -> String,
) {
    avoid_midnight().await;
    let (backend, job, waiter) = (connect().await, claim("job"), claim("queued").queued(true));
    let token = held(&backend, &job).await.token;
    let done = RecordWrite::new("", b"done".as_slice(), RecordVersion::new(token, 1));
    backend.write_record(&job, &done).await.unwrap();
    backend.release(&job).await.unwrap();
    acquire_all(&backend, &[claim("held"), claim("queued")]).await;
    busy(&backend, &waiter).await;
    expire("queued");
    // After three days of ageing, this token is only one day in the past, so its row must stay.
    backend.raise_token(&Name::new("copied").unwrap(), FencingToken::new(now() + 2 * DAY)).await.unwrap();
    age();
    lock_and_unlock(&backend, "recent").await;
    age();
    age();

    let backend = connect().await;
    assert_eq!(names().lines().collect::<Vec<_>>(), ["copied", "held", "queued", "recent"]);
    assert_eq!(backend.status(&waiter.name).await.unwrap().waiting.len(), 1);
    assert_eq!(backend.read_record(&job.name, "").await.unwrap().unwrap().value, b"done");
    assert!(lock_and_unlock(&backend, "job").await > token);
}

/// `age` makes all rows old enough for the backends to delete them.
pub(crate) async fn the_number_of_rows_levels_off<B: Backend>(
    backends: [B; 2],
    age: impl Fn(),
    rows: impl Fn() -> usize + Send + Sync,
) {
    const DAYS: usize = 8;
    const BATCHES: usize = 5;
    for day in 0..DAYS {
        let work = async |(client, backend)| {
            for batch in 0..BATCHES {
                let orders = claims(&format!("{day}/{client}/{batch}/"));
                acquire_all(backend, &orders).await;
                release_all(backend, &orders).await;
            }
        };
        age();
        join_all(backends.iter().enumerate().map(work)).await;
    }
    // A client that has found no old rows adds a thousand new rows before it looks again.
    let limit = backends.len() * (BATCHES * LOCKS + 1200);
    until("the cleanup has kept up", || rows() <= limit).await;
}

/// `estimate` makes the server believe that the table has two million rows.
pub(crate) async fn many_rows_are_reported<B: Backend>([default, shortest]: [B; 2], estimate: impl FnOnce()) {
    let advice = async |backend: &B| {
        let findings = backend.server_info().await.unwrap().findings;
        findings.into_iter().find(|finding| finding.remedy.contains("keep_unused"))
    };
    assert_eq!(advice(&default).await, None);
    estimate();
    let finding = advice(&default).await.unwrap();
    assert!(!finding.is_error && finding.problem.contains("2.0 million"), "{finding:?}");
    assert_eq!(advice(&shortest).await, None, "this client cannot keep the rows for a shorter time");
}
