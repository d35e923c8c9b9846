//! A program for the release 0.1.1. Never edit it: it stands for the programs that we cannot edit.

use std::{
    future::pending,
    sync::Arc,
    time::{Duration, SystemTime},
};

use polylock::{
    Ended, Error, ErrorKind, FencingToken, Guard, Lock, Locks, Loss, Name, Options, Result,
    backend::{
        self, Address, Attempt, Authority, Backend, Busy, Claim, Clock, Connecting, Driver, Grant, Lease,
        Moment, Mutex, Notification, Owner, Password, PausedClock, RecordWrite, Release, RenewNotifier,
        RenewSignal, Renewal, Shares, Sleep, SystemClock, Url, WriteDecision, Written,
        etcd::{EtcdBackend, EtcdOptions},
        file::{FileBackend, FileOptions},
        memcached::{MemcachedBackend, MemcachedOptions},
        memory::Memory,
        mysql::{MysqlBackend, MysqlOptions},
        postgres::{PostgresBackend, PostgresOptions},
        redis::{Protocol, QuorumOptions, RedisBackend, RedisOptions, RedisQuorum, SentinelOptions},
        zookeeper::{ZookeeperBackend, ZookeeperOptions},
    },
    blocking,
    guarantees::{Fairness, Fault, Faults, Guarantees, Promise, Scope, Takeover, Wakeup},
    recipes::{
        Completion, Election, GuardSet, Job, Leader, Leadership, LockScope, LockSet, Observer, Once, Slot,
    },
    state::{ClaimStatus, LockStatus, Record, RecordVersion},
    statistics::{Handover, RequestStatistics, Statistics},
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// No lease ends and no request times out, however slow the machine is.
fn patient() -> Options {
    Options::default().with_ttl(HOUR).with_request_timeout(HOUR).with_label("me")
}

async fn memory() -> Result<Locks> {
    polylock::connect_with("memory:", patient()).await
}

fn url(text: &str) -> Url {
    Url::parse(text).unwrap()
}

#[tokio::test]
async fn a_lock_is_acquired_used_and_released() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    for url in ["memory:".to_owned(), format!("file://{}/locks", directory.path().display())] {
        let locks: Locks =
            polylock::connect(&format!("{url}?request_timeout=1h&max_waiters=5&label=me")).await?;
        let lock: Lock = locks.lock("orders/42")?.with_ttl(HOUR)?;
        let guard: Guard = lock.acquire().await?;
        let (token, owner): (FencingToken, Owner) = (guard.fencing_token(), guard.owner());
        assert_eq!((guard.name(), lock.name().as_str()), (&Name::new("orders/42")?, "orders/42"));
        assert_eq!(Owner::from_hex(&owner.to_hex()), Some(Owner::from_bytes(*owner.as_bytes())));
        assert!(guard.is_held() && guard.remaining() <= guard.ttl() && guard.grace() < guard.ttl());
        guard.ensure(SECOND)?;
        assert_eq!(guard.ensure(2 * HOUR).unwrap_err().kind(), ErrorKind::NotGuaranteed);
        assert_eq!(guard.run(async { guard.label() }).await?, "me");
        assert!(lock.try_acquire().await?.is_none());
        assert!(lock.acquire_within(Duration::from_millis(1)).await?.is_none());

        let (ended, cancellation) = (guard.ended(), guard.cancellation());
        assert_eq!((guard.release().await?, ended.await), (Ended::Released, Ended::Released));
        assert!(cancellation.is_cancelled());
        let next = lock.acquire_within(HOUR).await?.unwrap();
        assert!(next.fencing_token().to_i64() > token.to_i64());
        drop(next);
        assert_eq!(locks.close(HOUR).await, Vec::<Name>::new());
    }
    Ok(())
}

#[test]
fn locks_work_without_async_code() -> Result<()> {
    let locks: blocking::Locks = blocking::connect_with("memory:0.1.1", patient())?;
    let lock: blocking::Lock = locks.lock("n")?;
    let guard: blocking::Guard = lock.acquire()?;
    guard.ensure(SECOND)?;
    assert!(blocking::connect("memory:0.1.1?request_timeout=1h")?.lock("n")?.try_acquire()?.is_none());
    assert_eq!(guard.release()?, Ended::Released);
    let readers = [lock.shared().acquire_within(HOUR)?, lock.shared().try_acquire()?];
    assert!(readers.iter().all(Option::is_some));
    drop((readers, locks.semaphore("pool", 3)?.permits(2)?.acquire()?));
    assert_eq!(locks.close(HOUR), Vec::<Name>::new());
    Ok(())
}

#[tokio::test]
async fn a_function_runs_under_a_lock() -> Result<()> {
    #[polylock::locked("orders/{id}", ttl = "1h", wait = "1h", guard = order, locks = all)]
    async fn charge(all: &Locks, id: u64) -> Result<String> {
        Ok(order.name().to_string())
    }

    assert_eq!(charge(&memory().await?, 42).await?, "orders/42");
    Ok(())
}

#[tokio::test]
async fn a_loss_stops_the_work() -> Result<()> {
    let (clock, store) = (PausedClock::new(), Memory::new());
    let paused = Memory::with_clock(Arc::new(clock.clone()));
    let locks = Locks::with_clock(paused, patient(), Arc::new(clock.clone()))?;
    let guard = locks.lock("expired")?.acquire().await?;
    clock.suspend(2 * HOUR);
    assert_eq!(guard.run(pending::<()>()).await, Err(Loss::Expired));
    assert_eq!(guard.ensure(SECOND).unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(guard.release().await?, Ended::Lost(Loss::Expired));

    let locks = Locks::with_options(store.clone(), patient())?;
    let guard = locks.lock("revoked")?.acquire().await?;
    assert!(store.revoke(guard.name()));
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Revoked));
    for loss in [Loss::Evicted, Loss::MaxHold, Loss::Closed, Loss::RuntimeGone] {
        assert_eq!(Error::from(loss).kind(), ErrorKind::Lost);
    }
    Ok(())
}

#[tokio::test]
async fn readers_and_permits_share_a_lock() -> Result<()> {
    let locks = memory().await?;
    let lock = locks.lock("n")?;
    let _readers = [lock.shared().acquire().await?, lock.shared().acquire().await?];
    assert!(lock.try_acquire().await?.is_none());

    let pool = locks.semaphore("pool", 3)?;
    let _permits = [pool.permits(2)?.acquire().await?, pool.acquire().await?];
    assert!(pool.try_acquire().await?.is_none());
    let half = Shares::permit_of(2).unwrap();
    assert!(Shares::fit([half, half]) && Shares::count_holders([half, Shares::ONE, Shares::ALL]) == 2);
    Ok(())
}

#[tokio::test]
async fn a_holder_is_shown_and_evicted() -> Result<()> {
    let store = Memory::named("0.1.1-status");
    let locks = Locks::with_options(store.clone(), patient())?;
    let lock = locks.lock("orders/42")?;
    let guard = lock.acquire().await?;
    assert_eq!(locks.names("orders/").await?, [guard.name().clone()]);
    assert_eq!((store.lock_count(), store.names("users/").await?), (1, Vec::new()));

    let LockStatus { holders, waiting, .. } = lock.status().await?;
    let ClaimStatus { label, owner, token, remaining, since, evicted, shares, .. } = holders[0].clone();
    assert_eq!((label.as_str(), owner, token), ("me", Some(guard.owner()), Some(guard.fencing_token())));
    assert!(remaining.is_some() && since.is_none_or(|since| since > SystemTime::UNIX_EPOCH));
    assert_eq!((evicted, shares, waiting), (false, Shares::ALL, Vec::new()));
    assert_eq!(lock.evict().await?[0].owner, owner);
    assert!(lock.status().await?.holders[0].evicted);
    Ok(())
}

#[tokio::test]
async fn a_holder_writes_the_record_of_its_lock() -> Result<()> {
    let lock = memory().await?.lock("n")?;
    let guard = lock.acquire().await?;
    let first: RecordVersion = guard.write_record("first").await?;
    assert_eq!(guard.replace_record(RecordVersion::NONE, "stale").await?, None);
    let second = guard.replace_record(first, "second").await?.unwrap();
    assert!(second.token == guard.fencing_token().value() && second.write > first.write);
    assert_eq!(RecordVersion::parse(&second.to_string()), Some(second));
    let Record { value, version, writer_holds, .. } = lock.read_record().await?.unwrap();
    assert_eq!((value, version, writer_holds), (b"second".to_vec(), second, true));
    assert!(guard.write_record(vec![0; Record::MAX_LEN + 1]).await.is_err());
    Ok(())
}

#[tokio::test]
async fn a_job_runs_once() -> Result<()> {
    let lock = memory().await?.lock("report")?;
    let now = SystemTime::now();
    let slot = Slot::between(now, now + HOUR)?.in_time_zone("UTC");
    assert!(slot.start().is_some() && slot.time_left_to_start() > Some(HOUR));
    let Once::Due(job) = lock.once(&slot).await? else { panic!("the job is not due") };
    assert!(job.attempts() == 1 && job.is_held());
    job.complete().await?;
    let Once::Done(completion) = lock.once(&slot).await? else { panic!("the job is not done") };
    let Completion { by, at, .. } = &completion;
    assert!(by == "me" && *at > SystemTime::UNIX_EPOCH);
    assert_eq!(lock.completion(&slot).await?.as_ref(), Some(&completion));
    assert_eq!(lock.last_completion().await?, Some(completion));

    let slot = Slot::key("v1")?.with_max_attempts(1);
    let Once::Due(job) = lock.acquire().await?.begin(&slot).await? else { panic!("the job is not due") };
    Job::into_guard(job).release().await?;
    assert!(matches!(lock.once(&slot).await?, Once::TooManyAttempts(1)));
    let past = Slot::between(now - 5 * HOUR, now - 4 * HOUR)?;
    assert!(matches!(memory().await?.lock("report")?.once(&past).await?, Once::TooLate));
    assert!(Slot::every(Slot::MIN_PERIOD).is_ok() && Slot::every(Slot::MAX_PERIOD + HOUR).is_err());
    Ok(())
}

#[tokio::test]
async fn a_leader_is_elected_and_observed() -> Result<()> {
    let election = Election::new(memory().await?.lock("leader")?);
    let mut observer: Observer = election.observe();
    assert_eq!(observer.next().await?, None);
    let leadership: Leadership = election.campaign("a:1").await?;
    let Leader { address, token, .. } = observer.next().await?.unwrap();
    assert_eq!((address.as_str(), token), ("a:1", leadership.fencing_token()));
    leadership.proclaim("a:2").await?;
    assert_eq!(election.leader().await?.unwrap().address, "a:2");
    assert_eq!(leadership.resign().await?, Ended::Released);
    Ok(())
}

#[tokio::test]
async fn locks_are_acquired_together_and_again() -> Result<()> {
    let locks = memory().await?;
    let set: LockSet = locks.lock_all(["b", "a"])?;
    let guards: GuardSet = set.acquire().await?;
    assert_eq!(guards.run(async { guards.guards().len() }).await?, 2);
    assert!(set.acquire_within(Duration::from_millis(1)).await?.is_none());
    guards.release().await?;

    let scope: LockScope = locks.scope();
    let outer: Arc<Guard> = scope.acquire("a").await?;
    assert_eq!(scope.acquire("a").await?.fencing_token(), outer.fencing_token());
    Ok(())
}

#[tokio::test]
async fn statistics_count_locks_and_requests() -> Result<()> {
    let locks = memory().await?;
    locks.lock("n")?.acquire().await?.release().await?;
    locks.close(HOUR).await;
    let statistics: Statistics = locks.statistics();
    let Statistics { held, waiting, releasing, acquired, released, .. } = statistics;
    assert_eq!((held, waiting, releasing, acquired, released), (0, 0, 0, 1, 1));
    let Statistics { lost, renewals, renewal_failures, abandoned, .. } = statistics;
    assert_eq!((lost, renewals, renewal_failures, abandoned), (0, 0, 0, 0));
    let Handover { count, total, max, .. } = statistics.handover;
    assert_eq!((count, total, max), (0, Duration::ZERO, Duration::ZERO));
    for RequestStatistics { requests, answers, errors, total, max, .. } in
        [statistics.acquire, statistics.release]
    {
        assert_eq!((requests, answers, errors, total), (1, 1, 0, max));
    }
    assert_eq!(statistics.renew, RequestStatistics::default());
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
        .with_request_timeout(3 * SECOND)
        .with_max_waiters(7)
        .with_label("me");
    let Options { ttl, grace, drift, margin, max_hold, request_timeout, max_waiters, ref label, .. } =
        options;
    assert_eq!((ttl, grace, drift, margin), (10 * SECOND, Some(2 * SECOND), 0.1, SECOND));
    assert_eq!((max_hold, request_timeout, max_waiters), (Some(HOUR), Some(3 * SECOND), 7));
    assert_eq!(label.as_deref(), Some("me"));

    let text =
        "memory:?ttl=10s&grace=2s&drift=0.1&margin=1s&max_hold=1h&request_timeout=3s&max_waiters=7&label=me";
    assert_eq!(url(text).take_core_options(Options::default())?, options);
    assert_eq!(options.set("max_waiters", "8")?.max_waiters, 8);
    assert!(Options::URL_KEYS.contains(&"request_timeout"));
    Ok(())
}

#[test]
fn errors_have_kinds() {
    use ErrorKind::{
        Closed, Denied, ForeignData, Internal, InvalidInput, Lost, NoRuntime, NotGuaranteed, Timeout,
        TooManyWaiters, Unavailable, Unsupported,
    };

    let kinds = [Closed, Denied, ForeignData, Internal, InvalidInput, Lost, NoRuntime, NotGuaranteed];
    for kind in kinds.into_iter().chain([Timeout, TooManyWaiters, Unavailable, Unsupported]) {
        let error = Error::new(kind, "text").with_source(std::fmt::Error);
        assert_eq!((error.kind(), error.to_string().as_str()), (kind, "text"));
        assert_eq!(error.is_transient(), matches!(kind, Timeout | Unavailable));
    }
    assert_eq!(Name::new("n".repeat(Name::MAX_LEN + 1)).unwrap_err().kind(), Error::invalid_input("").kind());
}

#[tokio::test]
async fn guarantees_are_read_and_required() -> Result<()> {
    use Fault::{DataLoss, Eviction, Failover, HolderCrash, HolderPause, Partition};

    let file: Guarantees = (backend::file::DRIVER.guarantees)();
    assert_eq!((file.backend, file.scope, file.takeover), ("file", Scope::Machine, Takeover::Immediate));
    assert_eq!((file.fairness, file.wakeup, file.expiry_lag), (Fairness::None, Wakeup::Push, Duration::ZERO));
    assert!(file.records && file.inspection && file.record_wakeup == Wakeup::Push);
    assert!(file.meets(Promise::ImmediateTakeover) && file.meets(Promise::Exclusion(Fault::ServerRestart)));
    assert!(Faults::of(&[HolderCrash]).with(HolderPause).iter().all(|fault| file.fencing.contains(fault)));
    assert!(file.exclusion.contains(Fault::ServerClockStep));
    assert!([Partition, Failover, Eviction].iter().all(|fault| !file.scope.can_suffer(*fault)));

    let etcd = (backend::etcd::DRIVER.guarantees)();
    assert!(matches!(
        (etcd.fairness, etcd.takeover, etcd.shares),
        (Fairness::Fifo, Takeover::AfterLease, true)
    ));
    assert!(etcd.meets(Promise::Scope(Scope::Network)) && Fault::ALL.contains(&DataLoss));

    let locks = Locks::new(Memory::new())?.require([Promise::Fifo, Promise::Push, Promise::Shares])?;
    let locks = locks.require([Promise::Records, Promise::RecordPush, Promise::Inspection])?;
    assert_eq!(locks.guarantees().scope, Scope::Process);
    assert_eq!(locks.require([Promise::Fencing(DataLoss)]).unwrap_err().kind(), ErrorKind::NotGuaranteed);
    Ok(())
}

#[test]
fn drivers_are_listed() -> Result<()> {
    for name in ["file", "memory", "redis", "etcd", "zookeeper", "mysql", "postgres", "memcached"] {
        let driver = backend::drivers().iter().find(|driver| driver.name == name).unwrap();
        let example = url(driver.example);
        assert!(driver.schemes.contains(&example.scheme()));
        assert!((driver.key)(&example, &Name::new("report")?)?.contains("report"));
    }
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
    assert_eq!(backend::lease_in(HOUR, SECOND), 3600);
    Ok(())
}

#[tokio::test]
async fn the_file_backend_is_opened_without_a_url() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("locks");
    let options = FileOptions::new(&path).force_network();
    assert_eq!(options.directory(), path);
    let text = format!("file://{}?force_network=true&group=staff", path.display());
    assert_eq!(options.clone().shared_with("staff"), FileOptions::from_url(url(&text))?);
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

    let sentinels = SentinelOptions::new("primary", ["a:1", "b:2"])?.tls().user("me");
    let sentinel = RedisOptions::sentinel(sentinels.password("secret").password_file("/p")).replicas(1);
    let text = "redis-sentinel://a:1,b:2/primary?sentinel_tls=on&sentinel_user=me&sentinel_password_file=/p&replicas=1";
    same(&sentinel, &RedisOptions::from_url(url(text))?);
    same(&RedisOptions::cluster(["a:1", "b:2"])?, &RedisOptions::from_url(url("redis-cluster://a:1,b:2"))?);

    let quorum = QuorumOptions::new(["a", "b", "c"].map(RedisOptions::new))?.max_lease(HOUR);
    same(&quorum, &QuorumOptions::from_url(url("redis-quorum://a,b,c?max_lease=1h"))?);
    drop(RedisQuorum::connect(quorum));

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
    drop(MysqlBackend::connect(mysql.password("secret").tls_without_verification().without_tls()));

    let postgres = PostgresOptions::new("host", "app", "me").port(1).password_file("/p").tls();
    let postgres = postgres.root_certificates("/ca").schema("mine")?.listen("direct", 2).connections(7)?;
    let text = "postgres://me@host:1/app?password_file=/p&ca=/ca&schema=mine&listen=direct:2&connections=7";
    same(&postgres, &PostgresOptions::from_url(url(text))?);
    assert!(PostgresOptions::URL_KEYS.contains(&"schema") && postgres.migration().contains("mine"));
    let postgres = postgres.password("secret").tls_without_verification().without_tls().connect_timeout(HOUR);
    drop(PostgresBackend::connect(postgres));

    let memcached = MemcachedOptions::new("host").port(1).prefix("app")?.connect_timeout(HOUR);
    same(&memcached, &MemcachedOptions::from_url(url("memcached://host:1?prefix=app&connect_timeout=1h"))?);
    drop(MemcachedBackend::connect(memcached));
    Ok(())
}

// These need the pool or a transaction of an application, so they are only compiled.
const _: () = {
    let _ = (MysqlOptions::from_pool, PostgresOptions::from_pool, PostgresBackend::from_pool);
    let _ = (<Guard as backend::mysql::Fence>::fence, <Guard as backend::postgres::Fence>::fence);
};

/// A backend with a single lock.
#[derive(Clone, Debug, Default)]
struct OneLock {
    holder: Arc<Mutex<Option<Owner>>>,
    notifier: RenewNotifier,
}

const ONE_LOCK: Driver = Driver {
    name: "one",
    schemes: &["one"],
    example: "one:",
    guarantees: || Guarantees::nothing("one lock", Scope::Process),
    remedies: &[(Promise::Fifo, "use another backend")],
    connect: |_| backend::connecting(async { Ok(OneLock::default()) }),
    key: |_, name| Ok(name.to_string()),
};

#[async_trait::async_trait]
impl Backend for OneLock {
    fn guarantees(&self) -> Guarantees {
        let mut guarantees = (ONE_LOCK.guarantees)();
        (guarantees.fencing, guarantees.wakeup) = (Faults::NONE, Wakeup::Poll);
        guarantees
    }

    async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        if *self.holder.lock().get_or_insert(claim.owner) != claim.owner {
            let notification: Notification = Box::pin(pending());
            return Ok(Attempt::Busy(Busy::new(Some(notification), SECOND)));
        }
        let grant = Grant::new(FencingToken::new(1), Lease::new(Moment::now(), claim.lease));
        Ok(Attempt::Held(grant.with_renew_signal(self.notifier.signal())))
    }

    async fn renew(&self, claim: &Claim) -> Result<Renewal> {
        let holds = *self.holder.lock() == Some(claim.owner);
        Ok(if holds { Renewal::Kept(Lease::new(Moment::now(), claim.lease)) } else { Renewal::Lost })
    }

    async fn release(&self, claim: &Claim) -> Result<Release> {
        let removed = self.holder.lock().take_if(|holder| *holder == claim.owner);
        Ok(if removed.is_some() { Release::Removed } else { Release::Absent })
    }
}

#[tokio::test]
async fn a_backend_of_the_program_works() -> Result<()> {
    let connecting: Connecting = (ONE_LOCK.connect)(url(ONE_LOCK.example));
    let lock = Locks::with_options(connecting.await?, patient())?.lock("n")?;
    assert_eq!(lock.acquire().await?.release().await?, Ended::Released);
    assert_eq!(lock.status().await.unwrap_err().kind(), ErrorKind::Unsupported);

    let backend = OneLock::default();
    let guard = Locks::with_options(backend.clone(), patient())?.lock("n")?.acquire().await?;
    let other =
        Claim::new(Name::new("n")?, Owner::random()?, HOUR).queued(false).fresh(true).labelled("other");
    let Attempt::Busy(Busy { notification, retry_within, .. }) = backend.acquire(&other).await? else {
        panic!("the lock is not busy")
    };
    assert!(notification.is_some() && retry_within == SECOND);
    assert_eq!(backend.release(&other).await?, Release::Absent);

    let mut signal: RenewSignal = backend.notifier.signal();
    *backend.holder.lock() = None;
    backend.notifier.notify();
    signal.notified().await;
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Revoked));
    Ok(())
}

#[tokio::test]
async fn a_backend_is_asked_directly() -> Result<()> {
    let store = Memory::new();
    let claim = Claim::new(Name::new("n")?, Owner::random()?, HOUR).sharing(Shares::ALL);
    assert_eq!(Claim::parse_id(&claim.id()), Some((claim.owner, claim.shares)));
    store.ready(&claim.name).await?;
    let Attempt::Held(Grant { token, .. }) = store.acquire(&claim).await? else { panic!("the lock is busy") };
    let write =
        RecordWrite::new("key", &b"value"[..], RecordVersion::new(token, 1)).expecting(RecordVersion::NONE);
    assert_eq!(write.decide(RecordVersion::NONE), WriteDecision::Write);
    assert!(store.watch_record(&claim.name, "key").await?.is_some());
    assert_eq!(store.write_record(&claim, &write).await?, Written::Written);
    assert_eq!(store.read_record(&claim.name, "key").await?, Some(Record::new("value", write.version, true)));
    assert!(store.evict(&claim.name, claim.owner).await?);
    assert_eq!(store.renew(&claim).await?, Renewal::Evicted);
    Ok(())
}
