//! Many tasks ask at once, each for a lock of its own. A backend may send their requests in batches, and no task may
//! notice that.

use std::{sync::Arc, time::Duration};

use lock_core::{Ended, Name};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Test,
    case::{Case, Failure, Outcome, case},
    client::{Client, Waiting},
    held::Held,
    link::Direction,
};

pub(crate) const CASES: &[Case] = &[
    case!(busy_locks_in_a_batch_harm_no_free_one),
    case!(tasks_that_leave_a_batch_leave_nothing_and_harm_nobody),
    case!(a_batch_that_arrives_late_takes_no_lock),
    case!(a_batch_whose_reply_is_lost_is_repeated),
];

/// More than a backend sends alone, and fewer than a new client lets be under way.
const TASKS: usize = 24;

/// Longer than a request waits for others that are under way.
const SENT: Duration = Duration::from_millis(30);

/// A client with leases that only a release ends, and another one. Each lock was held before, because a backend may
/// treat new locks one by one.
struct Scene {
    client: Arc<Client>,
    other: Client,
    names: Vec<Name>,
}

impl Scene {
    async fn new(test: &Test) -> Result<Self, Failure> {
        let (client, other) = (Arc::new(test.patient_client().await?), test.patient_client().await?);
        let scene = Self { client, other, names: (0..TASKS).map(|_| test.name()).collect() };
        release(granted(test, scene.start()).await?).await?;
        Ok(scene)
    }

    fn start(&self) -> Vec<Waiting> {
        self.names.iter().map(|name| self.client.start_waiting(name)).collect()
    }

    /// Checks that the server has these locks for their holders.
    async fn excludes(&self, held: &[Held]) -> Outcome {
        for held in held {
            assert!(self.other.try_acquire(held.name()).await?.is_none(), "{} is held twice", held.name());
        }
        Ok(())
    }

    async fn all_free(&self, test: &Test) -> Outcome {
        for name in &self.names {
            test.within(8.0, "a lock that nobody holds", self.other.acquire(name)).await??.release().await?;
        }
        Ok(())
    }

    /// Holds back all data in this direction, and waits until what `begin` starts is on its way.
    async fn held_back<T: Send>(
        &self,
        test: &Test,
        way: Direction,
        begin: impl FnOnce() -> T + Send,
    ) -> Result<T, Failure> {
        // Leaves a connection open. On a new one, a client of MySQL sends nothing before the server's greeting.
        self.client.acquire(&test.name()).await?.release().await?;
        let (link, before) = (&self.client.link, self.client.link.requests());
        link.blackhole(way);
        let begun = begin();
        let sent = link.sent(|now| now.total > before.total || now.connections > before.connections);
        test.within(8.0, "a request", sent).await?;
        sleep(SENT).await;
        Ok(begun)
    }

    /// Lets the server answer what `begin` sends, and then breaks the connections in place of the replies.
    async fn without_replies<T: Send>(
        &self,
        test: &Test,
        begin: impl FnOnce() -> T + Send,
    ) -> Result<T, Failure> {
        let begun = self.held_back(test, Direction::ToClient, begin).await?;
        self.client.link.cut();
        self.client.link.heal();
        Ok(begun)
    }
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
            assert_eq!(ended?, Ended::Released);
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
    assert!(busy.iter().all(|task| !task.is_finished()), "the wait for a busy lock has ended");
    // These releases have a queue to serve.
    release(taken).await?;
    held.extend(granted(&test, busy).await?);
    scene.excludes(&held).await?;
    release(held).await?;
    scene.all_free(&test).await
}

/// They are dropped while they wait for the batch, while it travels, and while its reply travels.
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
    drop(scene.held_back(&test, Direction::ToServer, || scene.start()).await?);
    test.pass(0.5).await;
    scene.client.link.heal_late(test.part(1.0));
    test.pass(1.5).await;
    scene.all_free(&test).await
}

async fn a_batch_whose_reply_is_lost_is_repeated(test: Test) -> Outcome {
    let scene = Scene::new(&test).await?;
    let held = granted(&test, scene.without_replies(&test, || scene.start()).await?).await?;
    scene.excludes(&held).await?;
    let releases = scene.without_replies(&test, || release(held)).await?;
    releases.await?;
    scene.all_free(&test).await
}
