//! A program for the release 0.1.0. Never edit it: it stands for the programs that we cannot edit.
//!
//! It leaves out the parts of that release that no alias restores. `docs/upgrading.md` lists them.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use polylock::{
    Address, Attempt, Authority, Backend, Busy, Claim, Clock, Connecting, Doubt, Driver, Error, ErrorKind,
    Fairness, Fault, Faults, FencingToken, Grant, Guarantees, Guard, Handover, Lease, Lock, Locks, Loss,
    Moment, Name, Options, Owner, Password, PausedClock, Promise, Release, Released, Renewal, Result, Scope,
    Signal, Sleep, Statistics, SystemClock, Takeover, Url, Wake, Wakeup,
    etcd::{EtcdBackend, EtcdOptions},
    file::{FileBackend, FileOptions},
    memory::Memory,
    mysql::{MysqlBackend, MysqlOptions},
    redis::{Protocol, RedisBackend, RedisOptions},
    wrap::VerbStatistics,
    zookeeper::{ZookeeperBackend, ZookeeperOptions},
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// No lease ends and no request times out, however slow the machine is.
fn patient() -> Options {
    Options::default().with_ttl(HOUR).with_verb_limit(HOUR)
}

fn url(text: &str) -> Url {
    Url::parse(text).unwrap()
}

#[tokio::test]
async fn a_lock_is_acquired_used_and_released() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    for url in ["memory:".to_owned(), format!("file://{}/locks", directory.path().display())] {
        let locks: Locks = polylock::connect(&format!("{url}?ttl=1h&verb_limit=1h&waiters=5")).await?;
        let lock: Lock = locks.lock("orders/42")?;
        let guard: Guard = lock.acquire().await?;
        let (token, owner): (FencingToken, Owner) = (guard.fencing_token(), guard.owner());
        assert_eq!((guard.name(), lock.name().as_str()), (&Name::new("orders/42")?, "orders/42"));
        assert_eq!(Owner::from_hex(&owner.to_hex()), Some(Owner::from_bytes(*owner.as_bytes())));
        assert!(guard.is_held() && guard.remaining() <= guard.ttl() && guard.ttl() < HOUR);
        guard.ensure(SECOND)?;
        assert_eq!(guard.ensure(2 * HOUR).unwrap_err().kind(), ErrorKind::Unmet);
        assert_eq!(guard.run(async { 7 }).await?, 7);
        assert!(lock.try_acquire().await?.is_none());
        assert!(lock.acquire_within(Duration::from_millis(1)).await?.is_none());

        let (lost, cancellation) = (guard.lost(), guard.cancellation());
        assert_eq!(guard.release().await?, Release::Released);
        assert_eq!(lost.await, Loss::Released);
        assert!(cancellation.is_cancelled());
        let next = lock.acquire_within(HOUR).await?.unwrap();
        assert!(next.fencing_token().value() > token.value());
        drop(next);
        assert_eq!(locks.close(HOUR).await, Vec::<Name>::new());
    }
    Ok(())
}

#[tokio::test]
async fn a_loss_stops_the_work() -> Result<()> {
    let (clock, store) = (PausedClock::new(), Memory::new());
    let paused = Memory::with_clock(Arc::new(clock.clone()));
    let locks = Locks::with_clock(paused, patient(), Arc::new(clock.clone()))?;
    let guard = locks.lock("expired")?.acquire().await?;
    clock.suspend(2 * HOUR);
    assert_eq!(guard.lost().await, Loss::Expired);
    assert_eq!(guard.run(pending::<()>()).await, Err(Loss::Expired));
    assert_eq!(guard.ensure(SECOND).unwrap_err().kind(), ErrorKind::Lost);
    assert_ne!(guard.release().await?, Release::Released);

    let locks = Locks::with_options(store.clone(), patient())?;
    let guard = locks.lock("revoked")?.acquire().await?;
    assert!(store.revoke(guard.name()));
    assert_ne!(guard.release().await?, Release::Released);
    for loss in [Loss::MaxHold, Loss::Closed, Loss::RuntimeGone, Loss::Released] {
        assert_eq!(Error::from(loss).kind(), ErrorKind::Lost);
    }
    Ok(())
}

#[tokio::test]
async fn statistics_count_locks_and_requests() -> Result<()> {
    let locks = polylock::connect_with("memory:", patient()).await?;
    locks.lock("n")?.acquire().await?.release().await?;
    let statistics: Statistics = locks.statistics();
    let Statistics { held, waiting, acquired, released, lost, renewals, renewal_failures, abandoned, .. } =
        statistics;
    assert_eq!((held, waiting, acquired, released), (0, 0, 1, 1));
    assert_eq!((lost, renewals, renewal_failures, abandoned), (0, 0, 0, 0));
    let Handover { count, total, max, .. } = statistics.handover;
    assert_eq!((count, total, max), (0, Duration::ZERO, Duration::ZERO));
    for VerbStatistics { calls, answers, errors, total, max, .. } in [statistics.acquire, statistics.release]
    {
        assert_eq!((calls, answers, errors, total), (1, 1, 0, max));
    }
    assert_eq!(statistics.renew, VerbStatistics::default());
    Ok(())
}

#[test]
fn options_are_set_by_method_by_name_and_by_url() -> Result<()> {
    let options = Options::default()
        .with_ttl(10 * SECOND)
        .with_grace(2 * SECOND)
        .with_drift(0.1)
        .with_margin(SECOND)
        .with_max_hold(HOUR)
        .with_verb_limit(3 * SECOND)
        .with_waiters(7)
        .with_label("me");
    let Options { ttl, grace, drift, margin, max_hold, ref label, .. } = options;
    assert_eq!((ttl, grace, drift, margin), (10 * SECOND, Some(2 * SECOND), 0.1, SECOND));
    assert_eq!((max_hold, label.as_deref()), (Some(HOUR), Some("me")));

    let mut url =
        url("memory:?ttl=10s&grace=2s&drift=0.1&margin=1s&max_hold=1h&verb_limit=3s&waiters=7&label=me");
    assert_eq!(url.take_core_options(Options::default())?, options);
    assert_eq!(options.clone().set("verb_limit", "1s")?, options.clone().with_verb_limit(SECOND));
    assert_ne!(options.clone().set("waiters", "8")?, options);
    assert!(Options::URL_KEYS.contains(&"ttl"));
    Ok(())
}

#[test]
fn errors_have_kinds() {
    use ErrorKind::{Closed, Denied, Internal, InvalidInput, Lost, NoRuntime, Timeout, TooManyWaiters};

    let others = [ErrorKind::Foreign, ErrorKind::Unavailable, ErrorKind::Unmet, ErrorKind::Unsupported];
    let kinds = [Closed, Denied, Internal, InvalidInput, Lost, NoRuntime, Timeout, TooManyWaiters];
    for kind in kinds.into_iter().chain(others) {
        let error = Error::new(kind, "text").with_source(std::fmt::Error);
        assert_eq!((error.kind(), error.to_string().as_str()), (kind, "text"));
        assert_eq!(error.is_transient(), matches!(kind, Timeout | ErrorKind::Unavailable));
        let refused = matches!(kind, Denied | InvalidInput | ErrorKind::Foreign | ErrorKind::Unsupported);
        assert_eq!(error.is_refusal(), refused);
    }
    assert_eq!(Name::new("n".repeat(Name::MAX_LEN + 1)).unwrap_err().kind(), Error::invalid_input("").kind());
}

#[tokio::test]
async fn guarantees_are_read_and_required() -> Result<()> {
    use polylock::Fault::{DataLoss, Eviction, Failover, HolderCrash, HolderPause, Partition};

    let file: Guarantees = (polylock::file::DRIVER.guarantees)();
    assert_eq!((file.backend, file.scope, file.takeover), ("file", Scope::Machine, Takeover::AtOnce));
    assert_eq!((file.fairness, file.wakeup, file.expiry_lag), (Fairness::None, Wakeup::Push, Duration::ZERO));
    assert!(file.meets(Promise::TakeoverAtOnce) && file.meets(Promise::Exclusion(Fault::ServerRestart)));
    assert!(Faults::of(&[HolderCrash]).with(HolderPause).iter().all(|fault| file.fencing.contains(fault)));
    assert!(file.exclusion.contains(Fault::ServerClockStep));

    let etcd = (polylock::etcd::DRIVER.guarantees)();
    assert!(matches!((etcd.fairness, etcd.takeover), (Fairness::FifoByClaim, Takeover::AfterLease)));
    assert!(etcd.meets(Promise::Scope(Scope::Network)));
    assert!([Partition, Failover, Eviction].iter().all(|fault| Fault::ALL.contains(fault)));

    let locks = Locks::new(Memory::new())?.require([Promise::Fifo, Promise::Push])?;
    assert_eq!(locks.guarantees().scope, Scope::Process);
    assert_eq!(locks.require([Promise::Fencing(DataLoss)]).unwrap_err().kind(), ErrorKind::Unmet);
    Ok(())
}

#[tokio::test]
async fn drivers_are_listed_and_connect() -> Result<()> {
    let drivers: &[Driver] = polylock::drivers();
    for name in ["file", "memory", "redis", "etcd", "zookeeper", "mysql"] {
        let driver = drivers.iter().find(|driver| driver.name == name).unwrap();
        let example = url(driver.example);
        assert!(driver.schemes.contains(&example.scheme()));
        assert!((driver.key)(&example, &Name::new("report")?)?.contains("report"));
    }
    let connecting: Connecting = (polylock::memory::DRIVER.connect)(url("memory:"));
    let backend: Box<dyn Backend> = connecting.await?;
    assert_eq!(backend.guarantees().scope, Scope::Process);
    Ok(())
}

#[test]
fn a_url_is_taken_apart() -> Result<()> {
    let mut url = url("mine://me:secret@host:1/path?timeout=1s&mode=a");
    let Authority { user, password, servers, path, .. } = url.authority()?;
    assert_eq!((user.as_deref(), path.as_str()), (Some("me"), "path"));
    assert_eq!(Address::parse(&servers, 2), Some(Address::new("host", 1)));
    let password: Password = url.take_password(password)?.unwrap();
    assert_eq!(password.read()?, "secret");
    assert_eq!((url.option("mode"), url.rest()), (Some("a"), "//me:secret@host:1/path"));
    assert_eq!(url.deny_unknown_options(&[]).unwrap_err().kind(), url.invalid("text").kind());
    assert_eq!((url.take_duration("timeout")?, url.take_option("mode")), (Some(SECOND), Some("a".into())));
    url.deny_unknown_options(&[])
}

#[tokio::test]
async fn clocks_tell_the_time_and_sleep() -> Result<()> {
    let clock = SystemClock::new()?;
    let deadline: Moment = clock.now() + Duration::from_millis(1);
    let sleep: Sleep = clock.sleep_until(deadline);
    sleep.await;
    assert!(Moment::now() >= deadline);
    let lease = Lease::new(Moment::from_start(HOUR), SECOND);
    assert_eq!((lease.end().saturating_since(lease.since), lease.since.since_start()), (lease.length, HOUR));
    Ok(())
}

#[tokio::test]
async fn the_file_backend_is_opened_without_a_url() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("locks");
    let options = FileOptions::new(&path).force_network();
    assert_eq!(options.directory(), path);
    assert_eq!(
        options,
        FileOptions::from_url(url(&format!("file://{}?force_network=true", path.display())))?
    );
    let backend = FileBackend::connect(options).await?;
    let _liveness: std::os::fd::OwnedFd = backend.liveness()?;
    let guard = Locks::with_options(backend.clone(), patient())?.lock("n")?.acquire().await?;
    assert!(Locks::with_options(backend, patient())?.lock("n")?.try_acquire().await?.is_none());
    guard.release().await.map(drop)
}

/// Checks that two ways to set options agree. The futures of `connect` are dropped before they send anything.
#[test]
fn the_options_of_servers_are_built_and_parsed() -> Result<()> {
    fn same<T: std::fmt::Debug>(built: &T, parsed: &T) {
        assert_eq!(format!("{built:?}"), format!("{parsed:?}"));
    }

    let redis = RedisOptions::new("host").port(1).tls().root_certificates("/ca").user("me").database(2);
    let redis = redis.password_file("/p").prefix("app")?.protocol(Protocol::Resp2).connect_timeout(HOUR);
    let text = "rediss://me@host:1/2?ca=/ca&password_file=/p&prefix=app&protocol=resp2&connect_timeout=1h";
    same(&redis, &RedisOptions::from_url(url(text))?);
    assert!(RedisOptions::URL_KEYS.contains(&"prefix") && Protocol::default() == Protocol::Newest);
    drop(RedisBackend::connect(redis.password("secret").protocol(Protocol::Resp3)));

    let etcd =
        EtcdOptions::new(["a:1", "b:2"])?.tls().root_certificates("/ca").client_certificate("/c", "/k");
    let etcd = etcd.user("me").password_file("/p").prefix("app")?.connect_timeout(HOUR);
    let text = "etcds://me@a:1,b:2/app?ca=/ca&cert=/c&key=/k&password_file=/p&connect_timeout=1h";
    same(&etcd, &EtcdOptions::from_url(url(text))?);
    assert!(EtcdOptions::URL_KEYS.contains(&"cert"));
    drop(EtcdBackend::connect(etcd.password("secret")));

    let zookeeper = ZookeeperOptions::new(["a:1", "b:2"]).root("/app")?.user("me").password_file("/p");
    let zookeeper = zookeeper.tick(SECOND).connect_timeout(HOUR);
    let text = "zookeeper://me@a:1,b:2/app?password_file=/p&tick=1s&connect_timeout=1h";
    same(&zookeeper, &ZookeeperOptions::from_url(url(text))?);
    assert!(ZookeeperOptions::URL_KEYS.contains(&"tick"));
    drop(ZookeeperBackend::connect(zookeeper.password("secret")));

    let mysql =
        MysqlOptions::new("host", "app", "me").port(1).password_file("/p").tls().root_certificates("/ca");
    let mysql = mysql.table("mine")?.connections(7)?.connect_timeout(HOUR);
    let text = "mysql://me@host:1/app?password_file=/p&ca=/ca&table=mine&connections=7&connect_timeout=1h";
    same(&mysql, &MysqlOptions::from_url(url(text))?);
    assert!(MysqlOptions::URL_KEYS.contains(&"table") && mysql.migration().contains("mine"));
    drop(MysqlBackend::connect(mysql.password("secret").tls_without_verification()));
    Ok(())
}

/// A backend with a single lock.
#[derive(Clone, Debug, Default)]
struct OneLock {
    holder: Arc<Mutex<Option<Owner>>>,
    doubt: Doubt,
}

#[async_trait::async_trait]
impl Backend for OneLock {
    fn guarantees(&self) -> Guarantees {
        let mut guarantees = Guarantees::nothing("one lock", Scope::Process);
        (guarantees.fencing, guarantees.wakeup) = (Faults::NONE, Wakeup::Poll);
        guarantees
    }

    async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        if *self.holder.lock().unwrap().get_or_insert(claim.owner) != claim.owner {
            let wake: Wake = Box::pin(pending());
            return Ok(Attempt::Busy(Busy::new(Some(wake), SECOND)));
        }
        let grant = Grant::new(FencingToken::new(1), Lease::new(Moment::now(), claim.lease));
        Ok(Attempt::Held(grant.with_doubt(self.doubt.signal())))
    }

    async fn renew(&self, claim: &Claim) -> Result<Renewal> {
        let holds = *self.holder.lock().unwrap() == Some(claim.owner);
        Ok(if holds { Renewal::Kept(Lease::new(Moment::now(), claim.lease)) } else { Renewal::Lost })
    }

    async fn release(&self, claim: &Claim) -> Result<Released> {
        let removed = self.holder.lock().unwrap().take_if(|holder| *holder == claim.owner);
        Ok(if removed.is_some() { Released::Released } else { Released::Absent })
    }
}

#[tokio::test]
async fn a_backend_of_the_program_works() -> Result<()> {
    let backend = OneLock::default();
    let lock = Locks::with_options(backend.clone(), patient())?.lock("n")?;
    assert_eq!(lock.acquire().await?.release().await?, Release::Released);

    let guard = lock.acquire().await?;
    let other =
        Claim::new(Name::new("n")?, Owner::random()?, HOUR).queued(false).fresh(true).labelled("other");
    assert!(matches!(backend.acquire(&other).await?, Attempt::Busy(_)));
    assert_eq!(backend.release(&other).await?, Released::Absent);

    let mut signal: Signal = backend.doubt.signal();
    *backend.holder.lock().unwrap() = None;
    backend.doubt.raise();
    signal.raised().await;
    assert_eq!(guard.lost().await, Loss::Revoked);
    Ok(())
}
