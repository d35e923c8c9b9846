//! Holds many locks in one process. Measures the cost of a held lock, and whether each lock is renewed in time.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use polylock::{Guard, Locks, Options};

use super::{HELD, HELD_MANY, Harness, Outcomes, numbered};
use crate::{
    child::{Child, Instruction, Message, Parent},
    contender::{Renewals, Watched},
    failure::{Failure, Result},
    measure::{cpu_time, resident},
    probe::Probe,
    results::{Figures, Outcome, Workload},
    target::Target,
};

/// The number of locks that are acquired or released concurrently.
const AT_ONCE: usize = 64;

pub(crate) async fn holding(
    harness: &mut Harness<'_>,
    workload: Workload,
    probe: &mut dyn Probe,
) -> Outcomes {
    harness.disconnect().await;
    let locks = if workload == Workload::HoldingMany { HELD_MANY } else { HELD };
    harness.progress.begin(&harness.title(workload), 1);
    harness.progress.step("polylock");
    harness.ours(match turn(harness, locks, probe).await {
        Ok(figures) => Outcome::Measured(figures),
        Err(failure) => Outcome::Failed(failure.text().into()),
    })
}

async fn turn(harness: &Harness<'_>, locks: usize, probe: &mut dyn Probe) -> Result<Figures> {
    let (ttl, span) = (harness.plan.ttl, harness.plan.holding);
    let mut child = Child::start(harness.target, Instruction::HoldMany { locks, ttl, span }).await?;
    let ready = child.receive(Duration::from_secs(120)).await;
    match ready.map_err(|failure| Failure::new(format!("could not acquire {locks} locks: {failure}")))? {
        Message::Ready => {}
        other => return Err(Failure::new(format!("unexpected message from a child: {other:?}"))),
    }
    let (before, server_before) = (probe.commands().await, harness.server_cpu());
    let begin = std::time::Instant::now();
    let Message::Held { bytes_per_lock, cpu, worst_lateness, lost } =
        child.receive(span * 2 + Duration::from_secs(20)).await?
    else {
        return Err(Failure::new("a child process did not report its results"));
    };
    let seconds = begin.elapsed().as_secs_f64();
    let (server_cpu, after) = (harness.server_cpu_since(server_before), probe.commands().await);
    child.send(0).await?;
    child.expect_message("released").await?;
    let percent = |cpu: Duration| cpu.as_secs_f64() * 100.0 / seconds;
    Ok(Figures::Holding {
        locks,
        commands_per_second: before.zip(after).map(|(before, after)| after.since(&before, seconds).total),
        server_cpu_percent: server_cpu.map(percent),
        client_cpu_percent: percent(cpu),
        bytes_per_lock,
        worst_lateness_ms: worst_lateness.as_secs_f64() * 1e3,
        lost,
    })
}

/// Holds the locks in the child process.
pub(crate) async fn hold_many(
    target: &Target,
    parent: &mut Parent,
    locks: usize,
    ttl: Duration,
    span: Duration,
) -> Result {
    let renewals = Arc::new(Renewals::with_room(locks)?);
    let options = Options::default().with_ttl(ttl);
    let all = Watched::connect(target, options, renewals.clone()).await?;
    let names = numbered(target, "holding", locks);
    // Open all connections before measuring memory.
    release(acquire(&all, &names[..AT_ONCE]).await?).await?;
    let before = resident()?;
    let guards = acquire(&all, &names).await?;
    parent.send(&Message::Ready).await?;

    let cpu = cpu_time();
    tokio::time::sleep(span).await;
    let cpu = cpu_time() - cpu;
    // Measure the memory last, so that the figure includes each lock's renewal task and the memory that renewals need.
    let bytes_per_lock = resident()?.saturating_sub(before) as f64 / locks as f64;
    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    parent
        .send(&Message::Held { bytes_per_lock, cpu, worst_lateness: renewals.worst_lateness(), lost })
        .await?;
    parent.receive().await?;
    let released = release(guards).await;
    all.close(Duration::from_secs(5)).await;
    released?;
    parent.send(&Message::Said("released".into())).await
}

async fn acquire(all: &Locks, names: &[String]) -> Result<Vec<Guard>> {
    let guards = stream::iter(names).map(|name| {
        let lock = all.lock(name);
        async move { Result::Ok(lock?.acquire().await?) }
    });
    guards.buffer_unordered(AT_ONCE).try_collect().await
}

async fn release(guards: Vec<Guard>) -> Result {
    let releases = stream::iter(guards).map(|guard| async {
        match guard.release().await {
            // Losses are part of the result, and have been counted.
            Err(error) if error.loss().is_some() => Ok(()),
            released => Ok(released?),
        }
    });
    releases.buffer_unordered(AT_ONCE).try_collect().await
}
