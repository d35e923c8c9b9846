use std::{sync::Arc, time::Duration};

use lock_core::{Lock, Locks, Options, backend::Sleep};
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    backends,
    machine::Machine,
    wire::Wire,
    world::{ALL, World},
};

/// A simulated process with its own `Locks` client.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) locks: Locks,
    pub(crate) world: Arc<World>,
    pub(crate) machine: Arc<Machine>,
    /// Cancelled when the process's tasks must stop starting new work.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) wire: Arc<Wire>,
    /// Cancelled when the process is killed, or is closed while its tasks may still be working.
    interrupted: CancellationToken,
}

impl Process {
    pub(crate) fn start(world: &Arc<World>, machine: &Arc<Machine>) -> Arc<Self> {
        let label = format!("{}:{}", machine.name, fastrand::u32(..1_000_000));
        let options = Options::default().with_ttl(world.plan.ttl).with_label(&*label);
        let wire = Wire::new(world.clone(), machine.clone(), label);
        let clock = Arc::new(machine.clock.clone());
        let locks = backends::connect(&wire).and_then(|backend| Locks::with_clock(backend, options, clock));
        Arc::new(Self {
            locks: locks.expect("the options are valid, and there is a runtime"),
            world: world.clone(),
            machine: machine.clone(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            wire,
            interrupted: CancellationToken::new(),
        })
    }

    pub(crate) fn label(&self) -> &str {
        &self.wire.label
    }

    pub(crate) fn lock(&self, name: impl AsRef<str>) -> Lock {
        self.locks.lock(name).expect("the simulation's names are valid")
    }

    /// Runs a task until it ends or the process is killed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let killed = self.wire.cut.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = killed.cancelled() => {}
                () = task => {}
            }
        });
    }

    pub(crate) fn sleep(&self, length: Duration) -> Sleep {
        self.machine.clock.sleep(length)
    }

    /// Sleeps, unless the process is asked to stop.
    pub(crate) async fn rest(&self, length: Duration) {
        self.stop.run_until_cancelled(self.sleep(length)).await;
        self.machine.clock.running().await;
    }

    /// Returns `true` if no fault since `time` would excuse a failure of this process.
    pub(crate) fn had_a_fair_chance_since(&self, time: Instant) -> bool {
        self.machine.is_fair_since(time) && !self.was_interrupted()
    }

    pub(crate) fn was_interrupted(&self) -> bool {
        self.interrupted.is_cancelled()
    }

    /// Kills the process. Its connection is cut first, so that dropped guards cannot release their locks.
    pub(crate) fn kill(&self) {
        self.wire.cut.cancel();
        self.interrupted.cancel();
    }

    /// Closes the client without waiting for the tasks that are still working.
    pub(crate) async fn interrupt(&self) {
        self.interrupted.cancel();
        self.close().await;
    }

    /// Closes the `Locks` client, and ends the process.
    pub(crate) async fn close(&self) {
        let began = Instant::now();
        let unconfirmed = self.locks.close(self.world.plan.ttl).await;
        let is_excused = !self.machine.is_fair_since(began) || self.wire.cut.is_cancelled();
        for name in unconfirmed {
            self.world.check(is_excused, name, || format!("{} is closed without a release", self.label()));
        }
        self.wire.cut.cancel();
    }

    /// Checks, until the process is closed, that the engine abandons a release only if a fault excuses that.
    pub(crate) async fn check_releases(self: Arc<Self>) {
        let mut given_up = 0;
        while !self.wire.cut.is_cancelled() {
            let began = Instant::now();
            sleep(self.world.plan.ttl).await;
            let new = self.locks.statistics().abandoned - given_up;
            given_up += new;
            // Excuse one abandoned release if a request failed on a slow link. In a burst, a release can be queued for
            // half a lease, and the other half may be too short for two slow attempts.
            let slow = self.world.plan.request_timeout() / 2;
            let is_excused =
                self.world.plan.burst > 0 && new == 1 && self.machine.had_a_slow_mishap_since(began, slow);
            self.world.check(
                new == 0 || is_excused || !self.machine.is_fair_since(began) || self.wire.cut.is_cancelled(),
                ALL,
                || format!("{} has given up {new} releases", self.label()),
            );
        }
    }
}
