//! Bursts and outages with many tasks: held locks are kept, and the client recovers quickly.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use lock_core::{__private::unless_busy, Name, backend::Moment};
use tokio::{task::JoinSet, time::timeout};

use super::support::until;
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    client::Client,
    held::Held,
    law::Law,
    link::Direction,
    soak::stalls::Stalls,
};

pub(crate) const CASES: &[Case] = &[
    case!(a_burst_of_acquires_costs_no_lock, Need::OwnProcess),
    case!(an_outage_shorter_than_the_lease_costs_no_lock, Need::OwnProcess),
    case!(tries_during_an_outage_need_no_release),
    case!(tries_on_a_silent_server_open_few_connections, Need::Wire, Need::OwnProcess),
    case!(a_request_that_arrives_late_takes_no_lock).checks(Law::InOrder),
];

const HELD: usize = 20;

async fn hold(test: &Test, client: &Client) -> Result<Vec<Held>, Failure> {
    let mut held = Vec::new();
    for _ in 0..HELD {
        held.push(client.acquire(&test.name()).await?);
    }
    Ok(held)
}

#[track_caller]
fn all_held(held: &[Held], client: &Client, when: &str) {
    let left = held.iter().filter(|held| held.check_held()).count();
    expect_eq!(left, HELD, "held {when}; {:?}", client.locks.statistics());
}

/// Up to thousands of tasks each acquire a different lock. All must succeed, and the locks that the client already
/// holds must be renewed meanwhile.
async fn a_burst_of_acquires_costs_no_lock(test: Test) -> Outcome {
    // The leases are short compared to the burst. The requests of the burst get a long timeout.
    let options = test.options().with_ttl(test.ttls(4.0)).with_request_timeout(test.ttls(20.0));
    let client = test.client_with(options).await?;
    let held = hold(&test, &client).await?;
    // The last task waits for all others. Backends built on a `Store` get fewer tasks and more time, because each task
    // makes three durable writes there.
    let (tasks, limit) = if Need::ReadsFirst.met_by(test.fixture()) {
        (test.rounds(600, 3_000), test.limit(20.0) * test.rounds(10, 20))
    } else {
        (test.rounds(2_000, 20_000), test.limit(20.0))
    };
    let mut burst = JoinSet::new();
    for _ in 0..tasks {
        let lock = client.lock(&test.name());
        burst.spawn(async move {
            let guard = lock.acquire_within(limit).await?;
            Ok::<_, Failure>(guard.release().await?)
        });
    }
    let (stalls, mut stood_still) = (Stalls::start(), false);
    while let Some(ended) = burst.join_next().await {
        ended??;
        test.history().step();
        stood_still |= stalls.worst() > test.ttl();
        if stood_still && !held.iter().all(Held::check_held) {
            return Err(Failure::stalled("locks were lost after a stall that outlasted a ttl"));
        }
        all_held(&held, &client, "during the burst");
    }
    Ok(())
}

/// Many tasks go on trying while the server cannot be reached. When it is back, everything that was held is
/// renewed before its lease ends, and the tasks get their locks.
async fn an_outage_shorter_than_the_lease_costs_no_lock(test: Test) -> Outcome {
    let client = Arc::new(test.client_with(test.options().with_ttl(test.ttls(14.0))).await?);
    let held = hold(&test, &client).await?;
    // Start the outage right after the renewals, so that each lock has the same time left even on a busy machine.
    let renewed = || client.locks.statistics().renewals >= HELD as u64;
    until(&test, "a renewal of each lock", renewed).await?;
    let (over, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let mut tasks = JoinSet::new();
    let tasks_at_once = test.rounds(300, 3_000) as usize;
    for _ in 0..tasks_at_once {
        let (client, name, over, served) = (client.clone(), test.name(), over.clone(), served.clone());
        let pause = test.ttls(0.1);
        tasks.spawn(async move {
            while !served_after(&client, &name, &over).await {
                tokio::time::sleep(pause).await;
            }
            served.fetch_add(1, SeqCst);
        });
    }
    client.link.down();
    test.sleep_ttls(6.0).await;
    client.link.heal();
    over.store(true, SeqCst);
    let back = Moment::now();
    // A lease that was renewed after the outage ends later than any lease that was renewed before it.
    let renewed = |held: &Held| Moment::now() + held.remaining() > back + held.ttl().mul_f64(0.9);
    while !held.iter().all(renewed) {
        all_held(&held, &client, "after the outage");
        test.sleep_ttls(0.1).await;
    }
    // A busy machine may take longer to serve all tasks, but it must make progress.
    while served.load(SeqCst) < tasks_at_once {
        let before = served.load(SeqCst);
        test.within(20.0, "the lock of another task", async {
            while served.load(SeqCst) == before {
                test.sleep_ttls(0.1).await;
            }
        })
        .await?;
    }
    Ok(())
}

/// Returns `true` if the task asked after the outage and got its lock.
async fn served_after(client: &Client, name: &Name, over: &AtomicBool) -> bool {
    let over = over.load(SeqCst);
    client.lock(name).try_acquire().await.is_ok() && over
}

/// Once the client knows that it has no connection, it sends no claims, so it has no claims to release afterwards.
async fn tries_during_an_outage_need_no_release(test: Test) -> Outcome {
    const TRIES: usize = 20;
    let client = test.client_with(test.options().with_ttl(test.long())).await?;
    client.link.down();
    for _ in 0..4 {
        let locks = (0..TRIES).map(|_| client.lock(&test.name()));
        let tries: JoinSet<_> =
            locks.map(|lock| async move { unless_busy(lock.try_acquire().await) }).collect();
        let answers = tries.join_all().await;
        expect!(answers.iter().all(Result::is_err), "{answers:?}, without a connection");
    }
    // Allow some pending releases, because the first attempts may be sent before the client notices that its
    // connections are closed.
    let statistics = client.locks.statistics();
    expect!(statistics.releasing <= 2 * TRIES, "{statistics:?}");
    Ok(())
}

/// The client must open few connections, because a server that resumes after a pause has to accept them all. That would
/// delay the connections for renewals.
async fn tries_on_a_silent_server_open_few_connections(test: Test) -> Outcome {
    const TRIES: u64 = 200;
    let client = test.long_lease_client().await?;
    // Raise the client's limit on concurrent requests, which grows by one with each quick answer.
    let lock = client.lock(&test.name());
    for _ in 0..TRIES {
        lock.acquire().await?.release().await?;
    }
    let before = client.link.requests().connections;
    client.link.blackhole(Direction::ToServer);
    let mut tries = JoinSet::new();
    for number in 0..TRIES {
        // Stagger the timeouts, so that the attempts are cancelled one after another.
        let (lock, limit) = (client.lock(&test.name()), Duration::from_millis(200 + 3 * number));
        tries.spawn(async move { drop(timeout(limit, lock.try_acquire()).await) });
    }
    tries.join_all().await;
    let opened = client.link.requests().connections - before;
    expect!(opened <= TRIES / 4, "{TRIES} tries opened {opened} connections");
    Ok(())
}

/// The client abandons an acquire while the server is unreachable. If the request arrives later on a replaced
/// connection, it must not take the lock, because nobody would hold it.
async fn a_request_that_arrives_late_takes_no_lock(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    for round in 0..test.rounds(3, 30) {
        let name = test.name();
        // Alternate between used and new names. For a new name, the delayed request can be a harmless `PREPARE`.
        let used = if round % 2 == 0 { name.clone() } else { test.name() };
        client.acquire(&used).await?.release().await?;
        client.link.blackhole(Direction::ToServer);
        let given_up = client.acquire_within(&name, test.ttls(0.5 + f64::from(round % 3))).await;
        expect!(given_up.is_err(), "{given_up:?}, without a reply from the server");
        client.link.heal_late(test.ttls(2.0));
        drop(test.within(6.0, "a lock that nobody holds", other.acquire(&name)).await??);
        test.sleep_ttls(2.5).await;
        drop(test.within(6.0, "a lock that a late request has taken", other.acquire(&name)).await??);
    }
    Ok(())
}
