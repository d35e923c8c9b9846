//! A program for the release 0.1.2. Never edit it: it stands for the programs that we cannot edit.
//!
//! It uses what that release has added.

use std::{
    collections::BTreeMap,
    future::pending,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use polylock::{
    Ended, Error, ErrorKind, Locks, Name, Options, Result,
    backend::{
        self, Address, Backend, Batch, Batched, Batches, Claim, ClientCertificate, Driver, Finding, Login,
        MaskedUrl, Mutex, Owner, Password, ServerInfo, SharedAttempt, Tls, TlsMode, TlsSpelling, Turn, Url,
        document::{
            self, Change, Document, DocumentBackend, Holder, Occupant, Snapshot, Store, StoreOptions,
            Version, Watch,
        },
        etcd::EtcdOptions,
        memcached::MemcachedOptions,
        memory::Memory,
        mysql::MysqlOptions,
        postgres::PostgresOptions,
        redis::RedisOptions,
        s3::{S3Backend, S3Options, object_store::memory::InMemory},
        zookeeper::ZookeeperOptions,
    },
    blocking::{self, GuardExt},
    guarantees::{Guarantees, Promise, Scope},
    recipes::{Attempt, Forgotten, History, Next, Once, Outcome, Run, Schedule, Slot, Ticker},
    state::RecordVersion,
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

fn same<T: std::fmt::Debug>(built: &T, parsed: &T) {
    assert_eq!(format!("{built:?}"), format!("{parsed:?}"));
}

#[test]
fn a_schedule_has_slots() -> Result<()> {
    let midnight = SystemTime::UNIX_EPOCH + 24 * HOUR;
    let schedule: Schedule = Schedule::cron("0 9,17 * * *")?.in_time_zone("UTC")?.with_max_attempts(3);
    assert_eq!(schedule.slot_at(midnight + 12 * HOUR)?.start(), Some(midnight + 9 * HOUR));
    assert!(Schedule::every(HOUR)?.slot()?.start() > Some(midnight));
    assert_eq!(Schedule::cron("soon").unwrap_err().kind(), ErrorKind::InvalidInput);
    Ok(())
}

#[tokio::test]
async fn a_job_is_repeated() -> Result<()> {
    let (lock, schedule) = (memory().await?.lock("tick")?, Schedule::cron("* * * * * *")?);
    let (sender, mut attempts) = tokio::sync::mpsc::unbounded_channel();
    let work = |attempt: Attempt| std::future::ready(sender.send(attempt));
    let stop = async {
        let Attempt { scheduled, number, fencing_token, .. } = attempts.recv().await.unwrap();
        assert!(scheduled > SystemTime::UNIX_EPOCH && number == 1 && fencing_token.value() > 0);
    };
    lock.repeat(&schedule, stop, work).await?;
    let History { runs, schedule: rule, next, .. } = lock.history().await?;
    assert!(runs[0].outcome == Outcome::Done && rule.is_some() && matches!(next, Some(Next::At(_))));

    let mut ticker: Ticker = lock.ticker(&schedule);
    let slot: Slot = ticker.next().await?;
    assert!(slot.start() >= runs[0].slot);
    ticker.retry();
    Ok(())
}

#[tokio::test]
async fn a_job_fails_and_has_a_history() -> Result<()> {
    let locks = memory().await?;
    let (lock, slot) = (locks.lock("report")?, Slot::key("v1")?.with_max_attempts(3));
    let Once::Due(job) = lock.begin(lock.acquire().await?, &slot).await? else { panic!("it is not due") };
    assert_eq!(lock.history().await?.runs[0].outcome, Outcome::Running);
    assert_eq!(job.fail(Outcome::Failed(Some(3))).await?, Ended::Released);

    let History { runs, last_done, next, .. } = lock.history().await?;
    assert!(last_done.is_none() && runs.len() < History::MAX_RUNS);
    assert!(matches!(next, Some(Next::Attempt { number: 2, of: Some(3), .. })));
    let Run { by, started, took, outcome, attempt, slot, key, .. } = runs[0].clone();
    assert_eq!((by.as_str(), outcome, attempt), ("me", Outcome::Failed(Some(3)), 1));
    assert_eq!((slot, key.as_deref(), runs[0].ended()), (None, Some("v1"), started + took.unwrap()));
    assert_eq!(locks.jobs().await?, [Name::new("report")?]);

    let others =
        [Outcome::Killed(9), Outcome::Interrupted, Outcome::TimedOut, Outcome::Lost, Outcome::Abandoned];
    assert_eq!(others.map(Outcome::as_str), ["killed", "interrupted", "timed-out", "lost", "abandoned"]);
    assert!(outcome.to_string().contains('3'));
    Ok(())
}

#[tokio::test]
async fn a_job_runs_again_and_is_reset() -> Result<()> {
    let lock = memory().await?.lock("report")?;
    for slot in [Slot::key("v1")?, Slot::key("v1")?.again(), Slot::every(HOUR)?] {
        let Once::Due(job) = lock.once(&slot).await? else { panic!("it is not due") };
        job.complete().await?;
    }
    let guard = lock.acquire().await?;
    let Forgotten { slot, completion, attempts, .. } = guard.reset_slots().await?.unwrap();
    assert!(slot.is_some() && completion.is_some() && attempts <= 1);
    assert!(guard.reset_key("v1").await?.is_some() && guard.reset_key("v2").await?.is_none());
    assert!(matches!(guard.begin(&Slot::key("v1")?).await?, Once::Due(_)));
    Ok(())
}

#[tokio::test]
async fn a_busy_lock_is_told_from_other_errors() -> Result<()> {
    #[polylock::locked("n", wait = "1ms")]
    async fn work(locks: &Locks) -> Result<()> {
        Ok(())
    }

    let locks = memory().await?;
    let _guard = locks.lock("n")?.acquire().await?;
    assert!(work(&locks).await.unwrap_err().is_busy());
    assert!(Error::busy().is_busy() && !Error::invalid_input("text").is_busy());
    assert!(locks.statistics().acquire.calls > 0);
    Ok(())
}

#[test]
fn blocking_locks_are_inspected() -> Result<()> {
    let locks = blocking::Locks::with_options(Memory::new(), patient())?.require([Promise::Records])?;
    assert_eq!(locks.guarantees().scope, blocking::Locks::new(Memory::new())?.guarantees().scope);
    let lock = locks.lock("n")?.with_ttl(HOUR)?;
    let guard = lock.acquire()?;
    let first: RecordVersion = guard.blocking_write_record("first")?;
    assert!(guard.blocking_replace_record(first, "second")?.is_some());
    assert_eq!(lock.read_record()?.unwrap().value, b"second");
    assert_eq!((locks.names("")?, locks.statistics().held), (vec![lock.name().clone()], 1));
    assert!(locks.server_info()?.findings.iter().all(|finding| !finding.is_error));
    assert_eq!(lock.status()?.holders[0].label, "me");
    assert_eq!(lock.evict()?[0].owner, Some(guard.owner()));

    let brief = blocking::Locks::with_options(Memory::new(), patient().with_max_hold(SECOND / 2))?;
    assert!(matches!(brief.lock("n")?.acquire()?.blocking_ended()?, Ended::Lost(_)));
    Ok(())
}

#[test]
fn a_blocking_job_runs_once() -> Result<()> {
    let locks = blocking::connect_with("memory:", patient())?;
    let (lock, slot) = (locks.lock("report")?, Slot::key("v1")?);
    let due = |once: blocking::Once| -> blocking::Job {
        let blocking::Once::Due(job) = once else { panic!("it is not due") };
        job
    };
    assert_eq!(due(lock.once(&slot)?).fail(Outcome::Failed(None))?, Ended::Released);
    due(lock.acquire()?.begin(&slot)?).into_guard().release()?;
    assert!(matches!(lock.once(&slot.clone().with_max_attempts(2))?, blocking::Once::TooManyAttempts(2)));
    let job = due(lock.once(&slot)?);
    assert!(job.attempts() == 3 && job.is_held());
    job.complete()?;
    let blocking::Once::Done(completion) = lock.once(&slot)? else { panic!("it is not done") };
    assert_eq!(lock.completion(&slot)?.as_ref(), Some(&completion));
    assert_eq!((lock.history()?.runs.len(), locks.jobs()?), (3, vec![lock.name().clone()]));

    let (other, now) = (locks.lock("other")?, SystemTime::now());
    assert!(matches!(other.once(&Slot::between(now - 5 * HOUR, now - 4 * HOUR)?)?, blocking::Once::TooLate));
    assert_eq!(other.last_completion()?, None);
    Ok(())
}

#[test]
fn blocking_recipes_elect_and_acquire_together() -> Result<()> {
    let locks = blocking::connect_with("memory:", patient())?;
    let election = blocking::Election::new(locks.lock("leader")?);
    let mut observer: blocking::Observer = election.observe();
    assert_eq!(observer.next()?, None);
    let leadership: blocking::Leadership = election.campaign("a:1")?;
    assert_eq!(observer.next()?.unwrap().token, leadership.fencing_token());
    leadership.proclaim("a:2")?;
    assert_eq!(election.leader()?.unwrap().address, "a:2");
    assert_eq!(leadership.resign()?, Ended::Released);

    let set: blocking::LockSet = locks.lock_all(["b", "a"])?;
    let guards: blocking::GuardSet = set.acquire()?;
    assert!(guards.guards().len() == 2 && set.acquire_within(Duration::from_millis(1))?.is_none());
    guards.release()?;

    let scope: blocking::LockScope = locks.scope();
    let outer: blocking::ScopedGuard = scope.acquire("a")?;
    assert_eq!(scope.acquire("a")?.fencing_token(), outer.fencing_token());
    Ok(())
}

#[test]
fn the_new_options_of_servers_are_built_and_parsed() -> Result<()> {
    let redis = RedisOptions::new("host").tls_mode(TlsMode::Encrypt).client_certificate("/c", "/k");
    let redis = redis.without_batches();
    same(&redis, &RedisOptions::from_url(url("rediss://host?tls=encrypt&cert=/c&key=/k&batches=off"))?);
    assert_eq!(redis.login().tls_mode(), TlsMode::Encrypt);
    same(&RedisOptions::unix("/redis.sock"), &RedisOptions::from_url(url("unix:///redis.sock"))?);

    let etcd = EtcdOptions::new(["a:1"])?.tls_mode(TlsMode::Encrypt);
    same(&etcd, &EtcdOptions::from_url(url("etcds://a:1?tls=encrypt"))?);
    drop(etcd.driver_client());

    let zookeeper = ZookeeperOptions::new(["a:1"]).tls().root_certificates("/ca");
    let zookeeper = zookeeper.client_certificate("/c", "/k");
    same(&zookeeper, &ZookeeperOptions::from_url(url("zookeepers://a:1?ca=/ca&cert=/c&key=/k"))?);
    drop(zookeeper.driver_connector());

    let mysql = MysqlOptions::new("host", "app", "me").tls().client_certificate("/c", "/k");
    same(&mysql, &MysqlOptions::from_url(url("mysql://me@host/app?tls=verify&cert=/c&key=/k"))?);
    drop(mysql.driver_options());

    let postgres = PostgresOptions::new("host", "app", "me").tls().client_certificate("/c", "/k");
    same(&postgres, &PostgresOptions::from_url(url("postgres://me@host/app?tls=verify&cert=/c&key=/k"))?);
    drop(postgres.driver_options());

    let memcached = MemcachedOptions::new("host").tls_mode(TlsMode::VerifyCa).root_certificates("/ca");
    let text = "memcached://host?tls=verify-ca&ca=/ca&cert=/c&key=/k";
    same(&memcached.client_certificate("/c", "/k"), &MemcachedOptions::from_url(url(text))?);
    Ok(())
}

/// The future of `connect` is dropped before it sends anything.
#[test]
fn the_options_of_a_bucket_are_built_and_parsed() -> Result<()> {
    let s3 = S3Options::new("bucket").prefix("app")?.endpoint("https://127.0.0.1:1").region("here");
    let s3 = s3.credentials("me", Password::in_file("/p")).session_token(Password::Text("t".into()));
    let s3 = s3.tls_mode(TlsMode::VerifyCa).root_certificates("/ca").client_certificate("/c", "/k");
    let s3 = s3.connect_timeout(HOUR).skew(2 * SECOND).poll_interval(3 * SECOND);
    let text = "s3://me@bucket/app?endpoint=https://127.0.0.1:1&region=here&password_file=/p&session_token=t\
                &tls=verify-ca&ca=/ca&cert=/c&key=/k&connect_timeout=1h&skew=2s&poll_interval=3s";
    same(&s3, &S3Options::from_url(url(text))?);
    assert_eq!(backend::driver_for(text)?.name, backend::s3::DRIVER.name);
    drop(S3Backend::connect(s3));
    Ok(())
}

#[tokio::test]
async fn an_object_store_of_the_program_has_locks() -> Result<()> {
    let backend = S3Backend::connect(S3Options::with_store(Arc::new(InMemory::new()))).await?;
    let guard = Locks::with_options(backend, patient())?.lock("n")?.acquire().await?;
    assert_eq!(guard.release().await?, Ended::Released);
    Ok(())
}

/// The future of `connect` is dropped before it sends anything.
#[cfg(feature = "kubernetes")]
#[test]
fn the_options_of_a_cluster_are_built_and_parsed() -> Result<()> {
    use backend::kubernetes::{DRIVER, KubernetesBackend, KubernetesOptions, kube};

    let options = KubernetesOptions::new().namespace("shop")?.kubeconfig("/config").context("test");
    let options = options.prefix("app-")?.skew(2 * SECOND).connect_timeout(HOUR);
    let text = "kubernetes:shop?kubeconfig=/config&context=test&prefix=app-&skew=2s&connect_timeout=1h";
    same(&options, &KubernetesOptions::from_url(url(text))?);
    assert_eq!(backend::driver_for(text)?.name, DRIVER.name);
    let config = kube::Config::new("https://127.0.0.1:1".parse().unwrap());
    drop(KubernetesBackend::connect(KubernetesOptions::default().config(config)));
    let _: fn(KubernetesOptions, kube::Client) -> KubernetesOptions = KubernetesOptions::client;
    Ok(())
}

#[test]
fn a_login_is_read_from_a_url() -> Result<()> {
    const SPELLING: TlsSpelling =
        TlsSpelling { mode: "ssl", modes: &[("may", TlsMode::Prefer)], ca: "root", cert: "crt", key: "pem" };

    let mut url = url("mines://me:secret@host?tls=verify-ca&root=/ca&crt=/c&pem=/k&connect_timeout=1h");
    let authority = url.authority_after_last_at()?;
    let login = Login::new(SECOND).read(&mut url, &authority, &[SPELLING])?;
    let login = login.with_schemes(&url, "mine", "mines")?;
    url.deny_unknown_options(Login::URL_KEYS)?;
    let Login { user, password, tls: Tls { mode, ca, client, .. }, connect_timeout, .. } = login.clone();
    assert_eq!((user.as_deref(), password.unwrap().read()?.as_str()), (Some("me"), "secret"));
    assert_eq!((mode, ca, connect_timeout), (Some(TlsMode::VerifyCa), Some("/ca".into()), HOUR));
    let ClientCertificate { certificate, key, .. } = client.unwrap();
    assert_eq!((&*certificate, &*key), (Path::new("/c"), Path::new("/k")));

    login.deny_unused_certificates(TlsMode::Verify)?;
    assert!(login.deny_unused_certificates(TlsMode::Off).is_err());
    assert!(login.advice(TlsMode::Off).contains("mine://") && login.advice_for_ca().contains("root="));
    assert!(login.advice_for_client_certificate().contains("crt=") && TlsSpelling::OWN.mode == "tls");
    assert_eq!(login.url().unwrap().to_string(), url.masked().to_string());
    Ok(())
}

#[tokio::test]
async fn a_backend_has_helpers() -> Result<()> {
    let masked: MaskedUrl = url("a://h?x=1").respelled("b", "//me:secret@host").masked();
    assert_eq!(masked.with_scheme("c").with("y", "2").without(&["x"]).to_string(), "c://me:***@host?y=2");
    let error = backend::hide_password(Error::invalid_input("bad s3cr3t"), Some("s3cr3t"), "refused");
    assert_eq!(error.to_string(), "refused");
    assert_eq!(Address::parse_list("a,b:2", 1), Some(vec![Address::new("a", 1), Address::new("b", 2)]));
    for (text, duration) in [("10", 10 * SECOND), ("1H", HOUR), ("daily", 24 * HOUR)] {
        assert_eq!(backend::parse_duration(text)?, duration);
    }
    assert!(backend::reconnect_pause(3) < HOUR && !backend::runtime_shut_down().is_busy());

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "secret\n").unwrap();
    assert_eq!(backend::read_file(file.path()).await.unwrap(), b"secret\n");
    assert!(backend::read_limited(file.path(), 3).is_err());
    assert_eq!(Password::in_file(&file).load().await?, "secret");

    let attempt: SharedAttempt<u8> = SharedAttempt::start(&backend::current_runtime()?, async { Ok(7) });
    assert_eq!(attempt.clone().wait().await?, 7);
    assert!(matches!(attempt.outcome(), Some(Ok(7))) && attempt.look(|outcome| outcome.is_some()));
    Ok(())
}

/// A server that doubles numbers.
#[derive(Debug)]
struct Doubling;

impl Batch for Doubling {
    type Request = u32;
    type Answer = u32;

    const UNDER_WAY: usize = 1;
    const WEIGHT: usize = 1;

    fn fits(&self, batch: &[u32], _: &u32) -> bool {
        batch.len() < 10
    }

    async fn send(&self, requests: &[u32]) -> Result<Vec<Option<u32>>> {
        Ok(requests.iter().map(|number| Some(2 * number)).collect())
    }
}

#[tokio::test]
async fn requests_are_sent_in_batches() -> Result<()> {
    let batches: Batches<Doubling> = Batches::new(Doubling)?;
    let double = async |number: u32| {
        let claim = Claim::new(Name::new("n")?, Owner::random()?, HOUR);
        batches.in_order(&claim).await;
        batches.join(&claim, || number).await
    };
    let Batched::Alone(turn) = double(1).await? else { panic!("the first request has waited") };
    let _turn: Turn<Doubling> = turn;
    // A slow machine sends them alone.
    let (two, three) = tokio::try_join!(double(2), double(3))?;
    assert!(matches!(two, Batched::Answered(4) | Batched::Alone(_)));
    assert!(matches!(three, Batched::Answered(6) | Batched::Alone(_)));
    Ok(())
}

/// A store in which the text of a document is its version.
#[derive(Clone, Debug, Default)]
struct Table {
    texts: Arc<Mutex<BTreeMap<String, String>>>,
    last_holder: Arc<Mutex<Option<Holder>>>,
}

struct Silence;

const TABLE: Driver = Driver {
    name: "table",
    schemes: &["table"],
    example: "table:",
    guarantees: || table_options().guarantees(),
    remedies: &[],
    connect: |_| backend::connecting(async { Ok(DocumentBackend::new(Table::default(), table_options())) }),
    key: |_, name| Ok(name.to_string()),
};

fn table_options() -> StoreOptions {
    let mut options = StoreOptions::new(Guarantees::nothing("table", Scope::Process));
    (options.skew, options.resolution, options.poll_interval) = (SECOND, SECOND, SECOND);
    options
}

impl Table {
    fn put_if(&self, expected: Option<&str>, document: &Document) -> document::Outcome {
        let (mut texts, name) = (self.texts.lock(), document.name().to_string());
        if texts.get(&name).map(String::as_str) != expected {
            return document::Outcome::Conflict;
        }
        texts.insert(name, document.to_json());
        document::Outcome::Written { version: Version::new(document.to_json()), token_floor: Some(0) }
    }
}

fn snapshot(name: &str, text: &str) -> Snapshot {
    let mut snapshot = Snapshot::new(Version::new(text), Some(text.into()));
    assert_eq!(snapshot.body.as_deref(), Some(snapshot.version.as_str().as_bytes()));
    (snapshot.now, snapshot.stamp) = (Some(SystemTime::UNIX_EPOCH), Some(SystemTime::UNIX_EPOCH));
    (snapshot.token_floor, snapshot.occupant, snapshot.name) =
        (0, Occupant::AsInDocument, Name::new(name).ok());
    snapshot
}

#[backend::async_trait]
impl Store for Table {
    async fn ready(&self) -> Result<()> {
        Ok(())
    }

    async fn read(&self, name: &Name) -> Result<Option<Snapshot>> {
        Ok(self.texts.lock().get(name.as_str()).map(|text| snapshot(name.as_str(), text)))
    }

    async fn create(&self, _: &Name, document: &Document) -> Result<document::Outcome> {
        Ok(self.put_if(None, document))
    }

    async fn replace(
        &self,
        _: &Name,
        old: &Version,
        new: &Document,
        why: Change,
    ) -> Result<document::Outcome> {
        match why {
            Change::Grant => *self.last_holder.lock() = new.holder().cloned(),
            Change::Renewal | Change::Release | Change::Annotation => {}
        }
        Ok(self.put_if(Some(old.as_str()), new))
    }

    async fn watch(&self, _: &Name) -> Result<Option<Box<dyn Watch>>> {
        Ok(Some(Box::new(Silence)))
    }

    async fn list(&self, _: &str) -> Result<Vec<Snapshot>> {
        Ok(self.texts.lock().iter().map(|(name, text)| snapshot(name, text)).collect())
    }

    async fn server_info(&self) -> Result<ServerInfo> {
        let mut info = ServerInfo::new(Some("1.0".into()), Some(TlsMode::Off));
        info.findings = vec![Finding::risk("it forgets", "use a disk"), Finding::error("it is full", "")];
        Ok(info)
    }

    async fn close(&self) {
        self.texts.lock().clear();
    }
}

#[backend::async_trait]
impl Watch for Silence {
    async fn next(&mut self) -> Result<Option<Snapshot>> {
        pending().await
    }
}

#[tokio::test]
async fn a_store_of_the_program_becomes_a_backend() -> Result<()> {
    let table = Table::default();
    let backend = DocumentBackend::open(|| Ok(table.clone()), table_options())?;
    let locks = Locks::with_options(backend.clone(), patient())?;
    let guard = locks.lock("n")?.acquire().await?;
    let holder = table.last_holder.lock().clone().unwrap();
    let Holder { owner, ref label, token, lease, since, evicted, .. } = holder;
    assert_eq!((owner, label.as_str(), token, evicted), (guard.owner(), "me", guard.fencing_token(), false));
    assert!(lease >= HOUR && since > SystemTime::UNIX_EPOCH);
    assert_ne!(Occupant::Named { identity: holder.identity(), lease, since: None }, Occupant::Nobody);
    assert_eq!(locks.names("").await?, [guard.name().clone()]);

    let ServerInfo { version, tls, findings, .. } = locks.server_info().await?;
    assert_eq!((version.as_deref(), tls), (Some("1.0"), Some(TlsMode::Off)));
    let Finding { problem, remedy, is_error, .. } = &findings[0];
    assert_eq!((problem.as_str(), remedy.as_str(), is_error), ("it forgets", "use a disk", &false));
    assert!(Backend::server_info(&backend).await?.findings[1].is_error);
    assert_eq!(guard.release().await?, Ended::Released);
    Backend::close(&backend).await;
    assert!(table.texts.lock().is_empty());
    Ok(())
}

#[tokio::test]
async fn a_registered_driver_is_opened_by_its_url() -> Result<()> {
    backend::register(&TABLE)?;
    assert_eq!(backend::driver_for("table:")?.name, "table");
    let lock = polylock::connect_with("table:", patient()).await?.lock("n")?;
    assert_eq!(lock.acquire().await?.fencing_token().value(), 1);
    Ok(())
}
