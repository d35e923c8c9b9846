//! Kills the holder's process, and measures how long a waiter takes to get the lock.

use std::{sync::Arc, time::Duration};

use polylock::{Options, backend::Moment, guarantees::Promise};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Harness, Outcomes};
use crate::{
    child::{Child, Instruction, Message, Parent},
    contender::{Renewals, Watched, connect},
    failure::{Failure, Result},
    results::{Figures, Outcome, Since, Takeover, Workload},
    target::Target,
};

/// The ttl is short because the benchmark waits for it to expire. A server may grant more.
pub(crate) const TTL: Duration = Duration::from_secs(5);
/// Extra time allowed for a take-over, beyond the backend's expiry lag and any lease that must expire first.
const ALLOWANCE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn crash(harness: &Harness<'_>) -> Outcomes {
    if let Some(absent) = harness.one_process() {
        return harness.ours(absent);
    }
    harness.progress.begin(&harness.title(Workload::Crash), harness.plan.rounds as u64);
    harness.ours(match turns(harness).await {
        Ok(figures) => Outcome::Measured(figures),
        Err(failure) => Outcome::Failed(failure.text().into()),
    })
}

async fn turns(harness: &Harness<'_>) -> Result<Figures> {
    let locks = connect(harness.target, Options::default().with_ttl(TTL)).await?;
    let mut takeovers = Vec::new();
    for round in 0..harness.plan.rounds {
        harness.progress.step(&format!("kill {} of {}", round + 1, harness.plan.rounds));
        let mut holder = Child::start(harness.target, Instruction::HoldOne { ttl: TTL }).await?;
        holder.receive(TIMEOUT).await?.lease()?;
        let lock = locks.lock(harness.target.name("crash"))?;
        // The `JoinSet` aborts the waiter if the run is stopped. Otherwise the waiter would take the lock after the
        // cleanup.
        let mut waiter = JoinSet::new();
        waiter.spawn(async move { (lock.acquire().await, Moment::now()) });
        // Let the waiter start, and then kill between two renewals. A renewal in flight would extend the
        // lease by an unknown time.
        while locks.statistics().waiting == 0 {
            sleep(Duration::from_millis(5)).await;
        }
        let mut lease = holder.receive(TIMEOUT).await?.lease()?;
        // ZooKeeper's driver pings after about 600 ms of silence, which also extends the session, so kill before that.
        sleep(Duration::from_millis(100 + 75 * (round as u64 % 5))).await;
        while let Some(newer) = holder.try_receive().await? {
            lease = newer.lease()?;
        }
        holder.kill().await?;
        let killed = Moment::now();
        let (acquired, at) = timeout(TIMEOUT, waiter.join_next())
            .await
            .ok()
            .flatten()
            .ok_or_else(|| Failure::new(format!("no take-over within {TIMEOUT:?}")))??;
        acquired?.release().await?;
        takeovers.push(Takeover {
            lease_left_ms: millis(lease.saturating_since(killed)),
            took_ms: millis(at.saturating_since(killed)),
        });
    }
    let promised = locks.guarantees();
    locks.close(Duration::from_secs(2)).await;
    Ok(Figures::Crash {
        takeovers,
        allowed_ms: millis(promised.expiry_lag + ALLOWANCE),
        allowed_since: match promised.meets(Promise::ImmediateTakeover) {
            true => Since::Kill,
            false => Since::Lease,
        },
    })
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl Message {
    /// Returns the end of the lease that this message reports, or an error for any other message.
    fn lease(self) -> Result<Moment> {
        match self {
            Self::Lease { end } => Ok(Moment::from_start(end)),
            other => Err(Failure::new(format!("unexpected message from the holder: {other:?}"))),
        }
    }
}

/// Returns how long the server keeps a lease that the backend reports as `length`. The ZooKeeper backend
/// reports only two thirds of the session timeout.
fn on_the_server(target: &Target, length: Duration) -> Duration {
    if target.backend() == "zookeeper" { length * 3 / 2 } else { length }
}

/// Runs in the child until it is killed: holds the lock, and reports the end time of each new lease.
pub(crate) async fn hold_one(target: &Target, parent: &mut Parent, ttl: Duration) -> Result {
    let renewals = Arc::new(Renewals::default());
    let locks = Watched::connect(target, Options::default().with_ttl(ttl), renewals.clone()).await?;
    // The client counts a lease from before the request, and the server from its arrival. Warm up first, so
    // that no connection or table is created in between.
    locks.lock(target.name("crash-first"))?.acquire().await?.release().await?;
    let guard = locks.lock(target.name("crash"))?.acquire().await?;
    let mut told = None;
    while guard.is_held() {
        let newest = renewals.newest().map(|lease| lease.since + on_the_server(target, lease.length));
        if newest != told {
            told = newest;
            if let Some(end) = newest {
                parent.send(&Message::Lease { end: end.since_start() }).await?;
            }
        }
        sleep(Duration::from_millis(5)).await;
    }
    Err(Failure::new("the lock was lost"))
}
