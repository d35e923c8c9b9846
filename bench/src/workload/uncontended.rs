//! One client uses one name without contention. Measures the overhead of a lock over its bare statements.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{Harness, Outcomes, PAIR, Without};
use crate::{
    contender::{Client, Lock},
    failure::{Failure, Result},
    measure::{Latencies, Pinned, now},
    process,
    results::{Figures, Outcome, Workload},
};

struct Runner {
    lock: Box<dyn Lock>,
    // This field keeps the client alive, because dropping the client closes its connection.
    _client: Arc<dyn Client>,
    acquire: Latencies,
    release: Latencies,
    pair: Latencies,
    round: Latencies,
    medians: Vec<f64>,
}

/// Alternates between the contenders after each acquire-release pair, pinned to the server's core. Also
/// returns whether pinning succeeded.
pub(crate) async fn uncontended(harness: &Harness<'_>) -> (Outcomes, bool) {
    let pinned = Pinned::new(&process::with_children(&harness.processes)).filter(|_| harness.is_local());
    let name = harness.target.name("uncontended");
    let start = |client: Arc<dyn Client>| match client.lock(&name) {
        Ok(lock) => Ok(Runner::new(lock, client)),
        Err(failure) => Err(Without::from(failure)),
    };
    let mut runners: Vec<_> = harness
        .participants
        .iter()
        .map(|participant| participant.client_for(Workload::Uncontended).and_then(start))
        .collect();
    harness.progress.begin(&harness.title(Workload::Uncontended), harness.plan.rounds as u64 + 1);
    harness.progress.step("warming up");
    alternate(&mut runners, harness.plan.warm_up(harness.target.backend()), |_, _, _| {}).await;
    // All contenders run together, so use the round length of polylock, which is always the first participant.
    let span = harness.participants[0].span(harness.plan, Workload::Uncontended);
    for round in 0..harness.plan.rounds {
        harness.progress.step(&format!(
            "round {} of {}, pair by pair in turn",
            round + 1,
            harness.plan.rounds
        ));
        alternate(&mut runners, span, Runner::add).await;
        runners.iter_mut().flatten().for_each(Runner::end_round);
    }
    let outcomes = runners.into_iter().map(|runner| match runner {
        Ok(runner) => Outcome::Measured(runner.figures()),
        Err(without) => without.into(),
    });
    (
        harness.participants.iter().map(|participant| participant.identity.clone()).zip(outcomes).collect(),
        pinned.is_some(),
    )
}

/// Repeatedly lets each contender acquire and release its lock once. The order is shuffled each time, so that no
/// contender always follows a rival that leaves the caches cold.
async fn alternate(
    runners: &mut [std::result::Result<Runner, Without>],
    span: Duration,
    add: impl Fn(&mut Runner, u64, u64) + Send + Sync,
) {
    let end = now() + span.as_nanos() as u64;
    let mut order: Vec<_> = (0..runners.len()).collect();
    while now() < end {
        fastrand::shuffle(&mut order);
        for &i in &order {
            let slot = &mut runners[i];
            let Ok(runner) = slot else { continue };
            match paired(runner).await {
                Ok((acquire, release)) => add(runner, acquire, release),
                Err(failure) => *slot = Err(failure.into()),
            }
        }
        if runners.iter().all(std::result::Result::is_err) {
            return;
        }
    }
}

async fn paired(runner: &mut Runner) -> Result<(u64, u64)> {
    match timeout(PAIR, runner.lock.pair()).await {
        Ok(times) => times,
        Err(_) => Err(Failure::new(format!("acquire and release timed out after {PAIR:?}"))),
    }
}

impl Runner {
    fn new(lock: Box<dyn Lock>, client: Arc<dyn Client>) -> Self {
        let [acquire, release, pair, round] = [(); 4].map(|()| Latencies::new());
        Self { lock, _client: client, acquire, release, pair, round, medians: Vec::new() }
    }

    fn add(&mut self, acquire: u64, release: u64) {
        self.acquire.add(acquire);
        self.release.add(release);
        self.round.add(acquire + release);
    }

    fn end_round(&mut self) {
        self.medians.push(self.round.median());
        self.pair.join(&std::mem::replace(&mut self.round, Latencies::new()));
    }

    fn figures(self) -> Figures {
        Figures::Uncontended {
            acquire: self.acquire.times(),
            release: self.release.times(),
            pair: self.pair.times(),
            rounds: self.medians,
        }
    }
}

impl Harness<'_> {
    /// Returns `true` if the backend needs no server, or if its server runs on this machine.
    fn is_local(&self) -> bool {
        !self.processes.is_empty() || matches!(self.target.backend(), "file" | "memory")
    }
}
