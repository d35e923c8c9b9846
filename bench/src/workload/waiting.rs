//! Measures the cost of a hundred tasks that wait for a lock that stays held.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Harness, Outcomes, PAIR, PARKED, Participant};
use crate::{
    contender::Client,
    failure::{Failure, Result},
    measure::cpu_time,
    probe::Probe,
    results::{Figures, Outcome, Workload},
};

/// Time for all waiters to start waiting.
const SETTLING: Duration = Duration::from_secs(1);

/// Measures one contender at a time, because the server's counters do not distinguish clients.
pub(crate) async fn waiting(harness: &mut Harness<'_>, probe: &mut dyn Probe) -> Outcomes {
    harness.disconnect().await;
    let mut measured = Outcomes::new();
    harness.progress.begin(&harness.title(Workload::Waiting), harness.participants.len() as u64);
    for participant in &harness.participants {
        harness.progress.step(&participant.identity.name);
        let outcome = match participant.contender.lacks(Workload::Waiting) {
            Some(why) => Outcome::Absent(why.into()),
            None => match turn(harness, participant, probe).await {
                Ok(figures) => Outcome::Measured(figures),
                Err(failure) => Outcome::Failed(failure.text().into()),
            },
        };
        measured.push((participant.identity.clone(), outcome));
    }
    measured
}

async fn turn(harness: &Harness<'_>, participant: &Participant, probe: &mut dyn Probe) -> Result<Figures> {
    let waiters = participant.open(harness.target).await?;
    // The holder uses a separate connection, unless the locks are in this process's memory.
    let holder = if harness.target.is_in_process() {
        waiters.clone()
    } else {
        participant.open(harness.target).await?
    };
    let figures = look(harness, &*holder, &*waiters, probe).await;
    holder.close().await;
    waiters.close().await;
    figures
}

async fn look(
    harness: &Harness<'_>,
    holder: &dyn Client,
    waiters: &dyn Client,
    probe: &mut dyn Probe,
) -> Result<Figures> {
    let name = harness.target.name("waiting");
    let mut held = holder.lock(&name)?;
    timeout(PAIR, held.acquire()).await.map_err(|_| Failure::new("the holder's acquire timed out"))??;
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..PARKED {
        let mut lock = waiters.lock(&name)?;
        tasks.spawn(async move { lock.acquire().await });
    }
    sleep(SETTLING).await;

    let (before, server_before) = (probe.commands().await, harness.server_cpu());
    let (begin, cpu) = (std::time::Instant::now(), cpu_time());
    sleep(harness.plan.waiting).await;
    let (seconds, cpu) = (begin.elapsed().as_secs_f64(), cpu_time() - cpu);
    let (server_cpu, after) = (harness.server_cpu_since(server_before), probe.commands().await);

    if let Some(early) = tasks.try_join_next() {
        early??;
        return Err(Failure::new("a waiter acquired a lock that is already held"));
    }
    tasks.shutdown().await;
    timeout(PAIR, held.release()).await.map_err(|_| Failure::new("the holder's release timed out"))??;
    let commands = before.zip(after).map(|(before, after)| after.since(&before, seconds));
    let percent = |cpu: Duration| cpu.as_secs_f64() * 100.0 / seconds;
    Ok(Figures::Waiting {
        commands_per_second: commands.as_ref().map(|commands| commands.total),
        by_kind: commands.map(|commands| commands.by_kind).unwrap_or_default(),
        server_cpu_percent: server_cpu.map(percent),
        client_cpu_percent: percent(cpu),
    })
}

#[cfg(all(test, feature = "memory"))]
mod tests {
    use std::sync::{Arc, Mutex, PoisonError};

    use async_trait::async_trait;
    use tokio::sync::OwnedMutexGuard;

    use super::*;
    use crate::{
        contender::{Contender, Lock},
        plan::{Plan, Silent},
        probe::Commands,
        results::{self, Kind},
        target::Target,
    };

    /// The names of the clients that are connected.
    type Connected = Arc<Mutex<Vec<&'static str>>>;

    fn names(connected: &Connected) -> Vec<&'static str> {
        let mut names = connected.lock().unwrap_or_else(PoisonError::into_inner).clone();
        names.sort_unstable();
        names.dedup();
        names
    }

    struct Named(&'static str, Connected);

    #[async_trait]
    impl Contender for Named {
        fn identity(&self) -> results::Contender {
            let text = String::new;
            results::Contender { name: self.0.into(), kind: Kind::Peer, language: text(), version: text() }
        }

        async fn open(&self, _: &Target) -> Result<Arc<dyn Client>> {
            self.1.lock().unwrap_or_else(PoisonError::into_inner).push(self.0);
            Ok(Arc::new(Connection(self.0, self.1.clone(), Arc::default())))
        }
    }

    struct Connection(&'static str, Connected, Arc<tokio::sync::Mutex<()>>);

    impl Client for Connection {
        fn lock(&self, _: &str) -> Result<Box<dyn Lock>> {
            Ok(Box::new(Handle(self.2.clone(), None)))
        }
    }

    impl Drop for Connection {
        fn drop(&mut self) {
            let mut connected = self.1.lock().unwrap_or_else(PoisonError::into_inner);
            let own = connected.iter().position(|name| *name == self.0);
            if let Some(own) = own {
                connected.swap_remove(own);
            }
        }
    }

    struct Handle(Arc<tokio::sync::Mutex<()>>, Option<OwnedMutexGuard<()>>);

    #[async_trait]
    impl Lock for Handle {
        async fn acquire(&mut self) -> Result {
            self.1 = Some(self.0.clone().lock_owned().await);
            Ok(())
        }

        async fn release(&mut self) -> Result {
            self.1 = None;
            Ok(())
        }
    }

    /// A server that records which clients are connected when it counts commands.
    struct Counting(Connected, Vec<Vec<&'static str>>);

    #[async_trait]
    impl Probe for Counting {
        async fn describe(&mut self) -> Result<results::Server> {
            Err(Failure::new("not asked for"))
        }

        async fn commands(&mut self) -> Option<Commands> {
            self.1.push(names(&self.0));
            Some(Commands::default())
        }
    }

    #[tokio::test]
    async fn nobody_else_is_connected_while_one_is_measured() {
        let (connected, target) = (Connected::default(), Target::new("memory:").unwrap());
        let mut plan = Plan::new(["memory:"]);
        plan.waiting = Duration::from_millis(10);
        let mut participants = Vec::new();
        for name in ["one", "other"] {
            participants.push(Participant::new(Box::new(Named(name, connected.clone())), &target).await);
        }
        assert_eq!(names(&connected), ["one", "other"]);
        let mut harness =
            Harness { plan: &plan, target: &target, processes: Vec::new(), participants, progress: &Silent };
        let mut probe = Counting(connected.clone(), Vec::new());
        let measured = waiting(&mut harness, &mut probe).await;
        assert!(measured.iter().all(|(_, it)| matches!(it, Outcome::Measured(_))), "{measured:?}");
        assert_eq!(probe.1, [["one"], ["one"], ["other"], ["other"]]);
        assert_eq!(names(&connected), [""; 0]);
    }
}
