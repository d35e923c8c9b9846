//! A program for the release 0.1.4. Never edit it: it stands for the programs that we cannot edit.
//!
//! It uses what that release has added.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use lock_conformance::{Report, RunningServer};
use polylock::{
    Ended, Error, ErrorKind, Locks, Loss, Name, Options, Result,
    backend::{
        self, Attempt, Backend, Batch, Batched, Batches, Claim, LazyConnection, Login, Namespace, Owner,
        RecordWrite, Release, Renewal, Scratch, SharedAttempt, Url, Written, memory::Memory,
    },
    blocking,
    guarantees::Guarantees,
    recipes::{self, Copier, DetachedJob, Job, Once, Outcome, Schedule, Skip, Slot, Ticker, Verdict},
    state::Record,
};
use tokio::{runtime::Handle, time::sleep};
use tokio_util::sync::CancellationToken;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// No lease ends and no request times out, however slow the machine is.
fn patient() -> Options {
    Options::default().with_ttl(HOUR).with_request_timeout(HOUR).with_label("me")
}

async fn memory() -> Result<Locks> {
    polylock::connect_with("memory:", patient()).await
}

fn due(once: Once) -> Job {
    let Once::Due(job) = once else { panic!("the job is not due: {once:?}") };
    job
}

fn connection_refused() -> Error {
    let cause = io::Error::from(io::ErrorKind::ConnectionRefused);
    Error::new(ErrorKind::Unavailable, "the server is down").with_source(cause)
}

#[tokio::test]
async fn a_service_connects_lazily() -> Result<()> {
    polylock::connect_lazy("memory:?request_timeout=1h")?.ensure_connected().await?;
    assert_eq!(
        polylock::connect_lazy("memory:?no_such_option=1").unwrap_err().kind(),
        ErrorKind::InvalidInput
    );

    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}/locks", directory.path().display());
    let locks: Locks = polylock::connect_lazy_with(&url, patient())?;
    assert!(locks.lock("n")?.acquire().await?.ttl() > HOUR / 2);
    assert_eq!(locks.statistics().held_back, 0_usize);
    Ok(())
}

#[tokio::test]
async fn a_service_starts_before_its_server() -> Result<()> {
    static IS_UP: AtomicBool = AtomicBool::new(false);

    let connect =
        || backend::connecting(async { IS_UP.load(SeqCst).then(Memory::new).ok_or_else(connection_refused) });
    let locks = Locks::lazy(connect, patient())?;
    assert!(locks.ensure_connected().await.unwrap_err().is_unreachable());
    assert_eq!(locks.lock("n")?.try_acquire().await.unwrap_err().lock_name(), Some("n"));
    IS_UP.store(true, SeqCst);
    locks.lock("n")?.acquire().await?.release().await?;

    let other = Error::invalid_input("a mistake");
    assert_eq!((other.is_unreachable(), other.lock_name()), (false, None));
    Ok(())
}

#[test]
fn blocking_code_connects_lazily_and_limits_its_wait_for_a_job() -> Result<()> {
    blocking::connect_lazy("memory:?request_timeout=1h")?.ensure_connected()?;
    let (lock, slot) = (blocking::connect_lazy_with("memory:", patient())?.lock("n")?, Slot::key("v1")?);
    let Some(blocking::Once::Due(job)) = lock.once_within(&slot, HOUR)? else { panic!("it is not due") };
    assert!(lock.once_within(&slot, SECOND / 100)?.is_none());
    job.complete()?;
    assert!(matches!(lock.once_within(&slot, HOUR)?, Some(blocking::Once::Done(_))));
    Ok(())
}

#[backend::async_trait]
trait Checkout {
    async fn pay(&self, id: u64) -> Result<String>;
}

struct Shop(Locks);

#[backend::async_trait]
impl Checkout for Shop {
    #[polylock::locked("orders/{id}", locks = self.0, guard = order)]
    async fn pay(&self, id: u64) -> Result<String> {
        Ok(order.name().to_string())
    }
}

#[tokio::test]
async fn a_method_of_an_async_trait_is_locked() -> Result<()> {
    assert_eq!(Shop(memory().await?).pay(42).await?, "orders/42");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn memory_follows_paused_time() -> Result<()> {
    let guard = memory().await?.with_max_hold(3 * HOUR)?.lock("n")?.acquire().await?;
    sleep(2 * HOUR).await;
    assert!(guard.is_held());
    sleep(2 * HOUR).await;
    assert!(!guard.is_held());
    Ok(())
}

#[tokio::test]
async fn the_program_acquires_the_lock_of_a_job() -> Result<(), Box<dyn std::error::Error>> {
    let (lock, slot) = (memory().await?.lock("report")?, Slot::key("v1")?);
    let job =
        due(lock.once_with(&slot, Some(HOUR), |left| lock.acquire_within(left.unwrap())).await?.unwrap());
    let with_own_error = |_| async { lock.try_acquire().await.map_err(Box::<dyn std::error::Error>::from) };
    assert!(lock.once_with(&slot, None, with_own_error).await?.is_none());
    job.complete().await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_detached_job_runs_without_its_lock() -> Result<()> {
    let (lock, slot) = (memory().await?.lock("report")?, Slot::key("v1")?);
    let detached: DetachedJob = due(lock.once(&slot).await?).detach().await?;
    lock.try_acquire().await?.unwrap().release().await?;
    assert!(tokio::spawn(detached.end(Outcome::Failed(Some(3)))).await.unwrap());
    assert_eq!(lock.history().await?.runs[0].outcome, Outcome::Failed(Some(3)));
    assert!(matches!(lock.dry_run(&slot).await?, Verdict::Done(_)));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn repeated_work_has_mutable_state_and_survives_a_panic() -> Result<()> {
    let (lock, stop, mut tokens) = (memory().await?.lock("tick")?, CancellationToken::new(), Vec::new());
    let work = async |attempt: recipes::Attempt| {
        tokens.push(attempt.fencing_token);
        assert_ne!(tokens.len(), 1, "the first run panics on purpose");
        stop.cancel();
        Ok::<_, String>(())
    };
    lock.repeat_mut(&Schedule::cron("* * * * *")?, stop.cancelled(), work).await?;
    assert!(matches!(tokens[..], [first, second] if first < second));
    assert!(matches!(lock.history().await?.runs[1].outcome, Outcome::Failed(_)));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_too_late_is_skipped() -> Result<()> {
    Schedule::validate("0 * * * *")?;
    assert_eq!(Schedule::validate("61 * * * *").unwrap_err().kind(), ErrorKind::InvalidInput);

    let schedule = Schedule::cron("0 * * * *")?.in_time_zone("UTC")?.with_catch_up(MINUTE);
    let mut ticker: Ticker = memory().await?.lock("tick")?.ticker(&schedule).with_retry_after_refusal(SECOND);
    ticker.next_job(&CancellationToken::new()).await?.unwrap().complete().await?;
    sleep(HOUR + 30 * MINUTE).await;
    assert_eq!(ticker.dry_run().await?.1, Verdict::Skipped(Skip::Overdue(MINUTE)));
    Ok(())
}

/// A backend of the program, which cannot renew a lock and lists its records only in a scan.
#[derive(Debug)]
struct Own(Memory);

#[backend::async_trait]
impl Backend for Own {
    fn guarantees(&self) -> Guarantees {
        self.0.guarantees()
    }

    async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        self.0.acquire(claim).await
    }

    async fn renew(&self, _: &Claim) -> Result<Renewal> {
        Err(connection_refused())
    }

    async fn release(&self, claim: &Claim) -> Result<Release> {
        self.0.release(claim).await
    }

    async fn read_record(&self, name: &Name, key: &str) -> Result<Option<Record>> {
        self.0.read_record(name, key).await
    }

    async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written> {
        self.0.write_record(claim, write).await
    }

    async fn scan_record_keys(&self, names: &[Name]) -> Result<Option<Vec<(Name, String)>>> {
        let mut found = Vec::new();
        for name in names {
            found.extend(self.0.record_keys(name).await?.into_iter().map(|key| (name.clone(), key)));
        }
        Ok(Some(found))
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_says_why_it_was_not_renewed() -> Result<()> {
    let clock = Arc::new(backend::PausedClock::new());
    let locks = Locks::with_clock(Own(Memory::with_clock(clock.clone())), Options::default(), clock)?;
    let guard = locks.lock("n")?.acquire().await?;
    assert!(guard.renewal_error().is_none());
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Expired));
    let error: Error = guard.renewal_error().unwrap();
    assert!(error.is_unreachable(), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_copier_uses_the_scan_of_a_backend() -> Result<()> {
    let source = Locks::with_options(Own(Memory::from_url(&Url::parse("memory:")?)?), patient())?;
    let (target, names, slot) = (memory().await?, [Name::new("report")?], Slot::key("v1")?);
    due(source.lock("report")?.once(&slot).await?).complete().await?;
    let copier: Copier = source.copier(&names).await?;
    assert!(copier.copy(&names[0], &target, HOUR).await?.unwrap().records > 0);
    assert!(matches!(target.lock("report")?.dry_run(&slot).await?, Verdict::Done(_)));
    Ok(())
}

#[tokio::test]
async fn a_scratch_namespace_is_used_and_removed() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}/locks", directory.path().display());
    let _guard = polylock::connect_with(&url, patient()).await?.lock("n")?.acquire().await?;

    let scratch: Scratch = backend::scratch(&url)?;
    assert_eq!((scratch.driver().name, scratch.id().len()), ("file", 16));
    assert!(scratch.url().contains(scratch.id()) && scratch.to_string().contains(scratch.id()));
    let locks = polylock::connect_with(&scratch.url_with("ttl", "2h"), patient()).await?;
    let guard = locks.lock("n")?.try_acquire().await?.unwrap();
    assert!(guard.ttl() > HOUR);
    guard.release().await?;
    drop(locks);
    assert_eq!((scratch.clone().free_connections().await?, scratch.remove().await?), (None, None));
    Ok(())
}

#[test]
fn each_backend_has_scratch_namespaces() {
    let functions: &[fn(&str) -> Result<Scratch>] = &[
        backend::file::scratch,
        backend::memory::scratch,
        #[cfg(feature = "etcd")]
        backend::etcd::scratch,
        #[cfg(feature = "kubernetes")]
        backend::kubernetes::scratch,
        #[cfg(feature = "memcached")]
        backend::memcached::scratch,
        #[cfg(feature = "mysql")]
        backend::mysql::scratch,
        #[cfg(feature = "postgres")]
        backend::postgres::scratch,
        #[cfg(feature = "redis")]
        backend::redis::scratch,
        #[cfg(feature = "s3")]
        backend::s3::scratch,
        #[cfg(feature = "zookeeper")]
        backend::zookeeper::scratch,
    ];
    for scratch in functions {
        assert_eq!(scratch("pigeon:").unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

struct Prefix(String);

#[backend::async_trait]
impl Namespace for Prefix {
    fn location(&self) -> String {
        format!("the prefix {}", self.0)
    }

    async fn remove(&self) -> Result<Option<String>> {
        Ok(Some("a counter is left".into()))
    }

    async fn free_connections(&self) -> Result<Option<u32>> {
        Ok(Some(7))
    }
}

#[tokio::test(start_paused = true)]
async fn the_program_defines_a_namespace() -> Result<()> {
    let scratch = Scratch::new(&backend::memory::DRIVER, "memory:app", |url: &mut Url, id: &str| {
        url.push_path(id);
        url.set_option("label", "me");
        Ok(Prefix(id.into()))
    })?;
    assert_eq!(scratch.url(), format!("memory:app/{}?label=me", scratch.id()));
    assert_eq!(scratch.free_connections().await?, Some(7));
    assert_eq!(scratch.remove().await?.as_deref(), Some("a counter is left"));
    Ok(())
}

#[tokio::test]
async fn a_backend_connects_on_first_use() -> Result<()> {
    let connection: LazyConnection<u32> = LazyConnection::default();
    let attempt = |outcome: Result<u32>| move || SharedAttempt::start(&Handle::current(), async { outcome });
    assert!(connection.get_or_connect(attempt(Err(connection_refused()))).await.is_err());
    assert_eq!(connection.get(), None);
    assert_eq!(connection.get_or_connect(attempt(Ok(1))).await?, 1);
    assert_eq!((connection.get_or_connect(attempt(Ok(2))).await?, connection.get()), (1, Some(1)));
    Ok(())
}

#[test]
fn a_login_hides_what_could_be_a_password() -> Result<()> {
    let mut url = Url::parse("mine://me:p@ss/secret@host")?;
    let authority = url.authority()?;
    let login = Login::new(SECOND).read(&mut url, &authority, &[])?;
    assert_eq!(login.redact_path("secret@host"), "***@host");
    let error: Error = login.redact(Error::new(ErrorKind::Denied, "no access to secret@host"));
    assert!(error.kind() == ErrorKind::Denied && !error.to_string().contains("secret"));
    Ok(())
}

#[derive(Debug)]
struct Halves;

impl Batch for Halves {
    type Request = ();
    type Answer = ();

    const UNDER_WAY: usize = 2;
    const IN_HALVES: bool = true;

    fn fits(&self, batch: &[()], _: &()) -> bool {
        batch.len() < 10
    }

    async fn send(&self, requests: &[()]) -> Result<Vec<Option<()>>> {
        Ok(vec![Some(()); requests.len()])
    }
}

#[tokio::test]
async fn a_backend_asks_for_batches_in_halves() -> Result<()> {
    let (batches, claim) = (Batches::new(Halves)?, Claim::new(Name::new("n")?, Owner::random()?, HOUR));
    assert!(matches!(batches.join(&claim, || ()).await?, Batched::Alone(_)));
    Ok(())
}

#[test]
fn the_conformance_suite_tests_a_url() -> Result<()> {
    let suite = RunningServer::new("memory:", backend::scratch).with_connections(48).with_ttl(5 * SECOND);
    let report: Report =
        suite.with_filter("laws::idempotent").run_until(&CancellationToken::new(), &|_: &str| ())?;
    assert!(report.is_ok(), "{report}");
    let mut xml = Vec::new();
    report.write_junit(&mut xml).unwrap();
    assert!(String::from_utf8(xml).unwrap().contains("laws::idempotent"));

    // This function is not called, because it would handle the signals of the whole test program.
    let _: fn(&RunningServer) -> Result<Report> = RunningServer::run;
    Ok(())
}
