//! Many tasks acquire different locks at once. A backend may batch their requests, but that must not change the
//! results.

use std::{sync::Arc, time::Duration};

use lock_core::{Ended, Name};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    Need, Test,
    built_in::{ETCD, MYSQL, POSTGRES, REDIS, ZOOKEEPER},
    case::{Case, Failure, Outcome, case},
    client::{Client, Waiting},
    held::Held,
    law::Law,
    link::Direction,
};

pub(crate) const CASES: &[Case] = &[
    case!(busy_locks_in_a_batch_harm_no_free_one),
    case!(tasks_that_leave_a_batch_leave_nothing_and_harm_nobody),
    case!(a_batch_that_arrives_late_takes_no_lock).checks(Law::InOrder),
    case!(a_batch_whose_reply_is_lost_is_repeated).checks(Law::Idempotent),
];

/// The number of concurrent tasks. It is high enough to make a backend batch its requests, but below a new client's
/// limit on requests in flight.
const TASKS: usize = 24;

/// What a fixture needs so that the suite can see its clients send batches.
const BATCHING: [Need; 2] = [Need::Backend(&[REDIS, ETCD, ZOOKEEPER, MYSQL, POSTGRES]), Need::Wire];

/// How long to wait for a batch. On a loaded machine no batch may form, in which case the round is repeated.
const FORMING: Duration = Duration::from_millis(250);

/// How long requests must queue until a SQL client has begun to open a connection for each of them.
const GROWING: Duration = Duration::from_millis(300);

/// The number of rounds without a batch after which a case fails.
const ROUNDS: usize = 20;

/// Two clients with long leases, and a lock name for each task. Each lock has been held before, because a backend may
/// leave new locks out of its batches.
struct Scene {
    client: Arc<Client>,
    other: Client,
    names: Vec<Name>,
}

impl Scene {
    async fn new(test: &Test) -> Result<Self, Failure> {
        let (client, other) = (Arc::new(test.long_lease_client().await?), test.long_lease_client().await?);
        let scene = Self { client, other, names: names(test, "in_batch")? };
        release(granted(test, scene.start()).await?).await?;
        Ok(scene)
    }

    fn start(&self) -> Vec<Waiting> {
        self.names.iter().map(|name| self.client.start_waiting(name)).collect()
    }

    /// Checks that the other client finds each of these locks busy.
    async fn excludes(&self, held: &[Held]) -> Outcome {
        for held in held {
            expect!(self.other.try_acquire(held.name()).await?.is_none(), "{} is held twice", held.name());
        }
        Ok(())
    }

    async fn all_free(&self, test: &Test) -> Outcome {
        for name in &self.names {
            test.within(8.0, "a lock that nobody holds", self.other.acquire(name)).await??.release().await?;
        }
        Ok(())
    }

    /// Holds back all data in this direction, calls `begin`, and waits until the resulting requests have been sent.
    async fn held_back<T: Send>(
        &self,
        test: &Test,
        way: Direction,
        begin: impl FnOnce() -> T + Send,
    ) -> Result<Sent<T>, Failure> {
        let link = &self.client.link;
        // Open enough connections for single requests and a batch in advance, because a SQL client cannot log in while
        // data is held back. Its pool grows only while requests queue, so make them wait.
        self.client.acquire(&test.name()).await?.release().await?;
        link.blackhole(Direction::ToClient);
        let others = names(test, "other")?.iter().map(|name| self.client.start_waiting(name)).collect();
        sleep(GROWING).await;
        link.heal();
        release(granted(test, others).await?).await?;

        let (before, mut tap) = (link.requests(), link.tap());
        link.blackhole(way);
        let begun = begin();
        let sent = link.sent(|now| now.total > before.total || now.connections > before.connections);
        test.within(8.0, "a request", sent).await?;
        if !BATCHING.iter().all(|need| need.met_by(test.fixture())) {
            let _ = timeout(FORMING, link.sent(|now| now.total >= before.total + TASKS as u64)).await;
            return Ok(Sent { begun, lacks_batch: false, replies: before.replies });
        }
        let batch = async {
            loop {
                let request = tap.recv().await?;
                if is_batch(&request.bytes) {
                    return Some(request.replies);
                }
            }
        };
        let replies = timeout(FORMING, batch).await.ok().flatten();
        Ok(Sent { begun, lacks_batch: replies.is_none(), replies: replies.unwrap_or(before.replies) })
    }

    /// Lets the server answer the requests that `begin` starts, and then cuts the link instead of delivering the
    /// replies.
    async fn without_replies<T: Send>(
        &self,
        test: &Test,
        begin: impl FnOnce() -> T + Send,
    ) -> Result<Sent<T>, Failure> {
        let (link, sent) = (&self.client.link, self.held_back(test, Direction::ToClient, begin).await?);
        let before = sent.replies;
        test.within(8.0, "a reply", link.sent(|now| now.replies > before)).await?;
        link.cut();
        link.heal();
        Ok(sent)
    }
}

/// Describes the requests that were sent while the link held data back.
struct Sent<T> {
    begun: T,
    /// Whether no batch was sent, although the backend supports batching.
    lacks_batch: bool,
    /// The number of replies before the batch was sent, or before the first request if there was no batch.
    replies: u64,
}

/// Returns a lock name for each task, ending with `word` and the task's number.
fn names(test: &Test, word: &str) -> lock_core::Result<Vec<Name>> {
    (0..TASKS).map(|task| Name::new(format!("{}_{word}{task:02}", test.name().as_str()))).collect()
}

/// Returns `true` if a request contains several of a [`Scene`]'s lock names, as text or in hexadecimal.
fn is_batch(request: &[u8]) -> bool {
    let request = String::from_utf8_lossy(request).to_lowercase();
    let is_named = |task: &usize| {
        let end = format!("in_batch{task:02}");
        let hex: Vec<_> = end.bytes().map(|byte| format!("{byte:02x}")).collect();
        request.contains(&end) || request.contains(&hex.concat())
    };
    (0..TASKS).filter(is_named).count() > 1
}

async fn granted(test: &Test, tasks: Vec<Waiting>) -> Result<Vec<Held>, Failure> {
    let mut held = Vec::new();
    for task in tasks {
        held.push(test.within(20.0, "a lock that nobody else wants", task).await???);
    }
    Ok(held)
}

/// Begins all releases at once.
fn release(held: Vec<Held>) -> impl Future<Output = Outcome> {
    let releases: JoinSet<_> = held.into_iter().map(Held::release).collect();
    async {
        for ended in releases.join_all().await {
            expect_eq!(ended?, Ended::Released);
        }
        Ok(())
    }
}

/// Splits a list into the items at even and at odd places.
fn halves<T>(mut all: Vec<T>) -> (Vec<T>, Vec<T>) {
    let mut is_odd = true;
    let odd = all.extract_if(.., |_| {
        is_odd = !is_odd;
        is_odd
    });
    let odd = odd.collect();
    (all, odd)
}

async fn busy_locks_in_a_batch_harm_no_free_one(test: Test) -> Outcome {
    let scene = Scene::new(&test).await?;
    let mut taken = Vec::new();
    for name in halves(scene.names.clone()).1 {
        taken.push(scene.other.acquire(&name).await?);
    }
    scene.client.link.delay(Direction::Both, Duration::from_millis(2));
    let (free, busy) = halves(scene.start());
    let mut held = granted(&test, free).await?;
    scene.excludes(&held).await?;
    expect!(busy.iter().all(|task| !task.is_finished()), "the wait for a busy lock has ended");
    // Each of these releases must hand its lock to a waiter.
    release(taken).await?;
    held.extend(granted(&test, busy).await?);
    scene.excludes(&held).await?;
    release(held).await?;
    scene.all_free(&test).await
}

/// Tasks are cancelled at different stages: before the batch is sent, while it is in flight, and during its reply.
async fn tasks_that_leave_a_batch_leave_nothing_and_harm_nobody(test: Test) -> Outcome {
    let scene = Scene::new(&test).await?;
    for _ in 0..test.rounds(1, 20) {
        scene.client.link.delay(Direction::Both, Duration::from_millis(10));
        let (staying, leaving) = halves(scene.start());
        for task in leaving {
            sleep(Duration::from_millis(1)).await;
            drop(task);
        }
        let held = granted(&test, staying).await?;
        scene.client.link.heal();
        scene.excludes(&held).await?;
        release(held).await?;
        scene.all_free(&test).await?;
    }
    Ok(())
}

/// All tasks give up while the server cannot be reached. Their releases may take new connections, and overtake the batch.
async fn a_batch_that_arrives_late_takes_no_lock(test: Test) -> Outcome {
    let scene = Scene::new(&test).await?;
    for _ in 0..ROUNDS {
        let Sent { begun, lacks_batch, .. } =
            scene.held_back(&test, Direction::ToServer, || scene.start()).await?;
        drop(begun);
        test.sleep_ttls(0.5).await;
        scene.client.link.heal_late(test.ttls(1.0));
        test.sleep_ttls(1.5).await;
        scene.all_free(&test).await?;
        if !lacks_batch {
            return Ok(());
        }
    }
    Err("no batch was sent".into())
}

async fn a_batch_whose_reply_is_lost_is_repeated(test: Test) -> Outcome {
    let scene = Scene::new(&test).await?;
    let (mut acquires_lack_batch, mut releases_lack_batch) = (true, true);
    for _ in 0..ROUNDS {
        let acquires = scene.without_replies(&test, || scene.start()).await?;
        let held = granted(&test, acquires.begun).await?;
        scene.excludes(&held).await?;
        // Acquire the locks again without a fault, because a backend may not batch the release of a claim whose acquire
        // went unanswered.
        release(held).await?;
        let held = granted(&test, scene.start()).await?;
        let releases = scene.without_replies(&test, || release(held)).await?;
        releases.begun.await?;
        scene.all_free(&test).await?;
        acquires_lack_batch &= acquires.lacks_batch;
        releases_lack_batch &= releases.lacks_batch;
        if !acquires_lack_batch && !releases_lack_batch {
            return Ok(());
        }
    }
    Err(format!("no batch of {} was sent", if acquires_lack_batch { "acquires" } else { "releases" }).into())
}
