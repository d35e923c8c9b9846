use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    chance::{one_in, one_of, up_to, within},
    link::{Fate, Outage, QUICK},
    machine::Machine,
    plan::LONGEST_STEP,
    process::Process,
    work::{self, JobRunner},
    world::{ALL, World},
};

/// Causes the faults of a run, and starts and stops its replicas.
pub(crate) struct Faults {
    world: Arc<World>,
    runner: Arc<JobRunner>,
    /// The replica of each machine, if it has one.
    replicas: Vec<Option<Arc<Process>>>,
    /// The kinds of fault in this run. Each run uses a subset, because with all kinds, some fault would excuse nearly
    /// every failure of a client.
    kinds: Vec<Fault>,
    /// By how much the server's clock was set back. Leases last that much longer.
    pub(crate) server_set_back: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Changes how long the answers of a machine take, up to just below the timeout.
    Latency,
    /// Makes a machine's next request fail, arrive late or arrive twice.
    Mishap,
    Outage,
    Pause,
    ClockStep,
    /// Sets the server's clock back. There is no step forward, because that breaks exclusion (see
    /// `docs/guarantees.md`).
    ServerClockBack,
    Crash,
    /// Closes a machine's replica, or starts a replica if the machine has none.
    Scale,
    /// Changes the schedule of a job, and restarts some replicas with it.
    Edit,
}

impl Faults {
    /// Starts a replica on each machine.
    pub(crate) fn start(runner: &Arc<JobRunner>) -> Self {
        use Fault::{ClockStep, Crash, Edit, Latency, Mishap, Outage, Pause, Scale, ServerClockBack};
        let all = [Latency, Mishap, Mishap, Outage, Pause, ClockStep, ServerClockBack, Crash, Scale, Edit];
        let kinds = all.into_iter().filter(|_| one_in(2)).chain([Latency]).collect();
        let world = runner.world.clone();
        let replicas =
            world.machines.iter().map(|machine| Some(work::start_replica(runner, machine))).collect();
        Self { world, runner: runner.clone(), replicas, kinds, server_set_back: Duration::ZERO }
    }

    /// Causes faults for as long as the plan says.
    pub(crate) async fn cause(&mut self) {
        let end = Instant::now() + self.world.plan.length;
        while Instant::now() < end {
            self.strike(one_of(&self.kinds), fastrand::usize(..self.replicas.len()));
            self.world.count(|counts| counts.faults += 1);
            sleep(up_to(self.world.plan.fault_interval * 2)).await;
        }
    }

    /// Ends all faults, makes sure that each machine runs a replica with the current schedules, and returns the
    /// replicas.
    pub(crate) async fn end(&mut self) -> Vec<Arc<Process>> {
        let world = self.world.clone();
        world.log(ALL, || "the faults end".into());
        world.calm.cancel();
        for machine in &world.machines {
            machine.change_link(|link| link.heal());
            machine.clock.set_step(0.0);
        }
        let was_edited = world.plan.scheduled_jobs > 0 && self.kinds.contains(&Fault::Edit);
        for (number, machine) in world.machines.iter().enumerate() {
            machine.clock.running().await;
            if self.replicas[number].is_none() || was_edited {
                self.restart(number);
            }
        }
        self.replicas.iter().flatten().cloned().collect()
    }

    fn strike(&mut self, fault: Fault, victim: usize) {
        let world = self.world.clone();
        let (plan, machine) = (&world.plan, &world.machines[victim]);
        let log =
            |text: &dyn Fn() -> String| world.log(ALL, || format!("machine {} {}", machine.name, text()));
        let length = up_to(plan.lease().mul_f64(one_of(&[0.3, 1.0, 2.5])));
        match fault {
            Fault::Latency => {
                let latency = plan.request_timeout().mul_f64(one_of(&[0.0, 0.1, 0.4, 0.7, 0.97])).max(QUICK);
                log(&|| format!("gets answers after {latency:?}"));
                machine.change_link(|link| link.latency = latency);
            }
            Fault::Mishap => machine.change_link(|link| link.mishap = Some(Fate::random_fault())),
            Fault::Outage => {
                let outage = one_of(&[Outage::All(Fate::random_fault()), Outage::Lossy]);
                log(&|| format!("has an outage of {length:?}: {outage:?}"));
                machine.change_link(|link| link.fail_until(outage, Instant::now() + length));
            }
            Fault::Pause => {
                log(&|| format!("is paused for {length:?}"));
                machine.clock.pause_until(Instant::now() + length);
                machine.change_link(|link| link.trouble_until(Instant::now() + length));
            }
            Fault::ClockStep => {
                let seconds = within(LONGEST_STEP.as_secs_f64());
                log(&|| format!("has its clock {seconds:.1} s ahead"));
                machine.clock.set_step(seconds);
            }
            Fault::ServerClockBack => {
                self.server_set_back += up_to(plan.ttl / 4);
                world.log(ALL, || format!("the server's clock is {:?} behind", self.server_set_back));
                world.server.machine.clock.set_step(-self.server_set_back.as_secs_f64());
            }
            Fault::Crash => {
                log(&|| "crashes, and starts again".into());
                self.crash(victim, machine);
                self.restart(victim);
            }
            Fault::Scale if self.replicas[victim].is_some() => self.stop(victim),
            Fault::Scale => self.restart(victim),
            Fault::Edit => {
                let Some(job) = self.runner.edit() else { return };
                world.log(&job.name, || format!("its schedule becomes {}", job.rule));
                (0..self.replicas.len()).filter(|_| !one_in(3)).for_each(|number| self.restart(number));
            }
        }
    }

    fn crash(&mut self, number: usize, machine: &Machine) {
        let jobs = self.runner.processes.lock().clone();
        let jobs = jobs.into_iter().filter(|process| process.machine.name == machine.name);
        for process in self.replicas[number].take().into_iter().chain(jobs) {
            process.kill();
        }
    }

    /// Starts a new replica while the old one shuts down, as in a rolling update.
    fn restart(&mut self, number: usize) {
        self.stop(number);
        let replica = work::start_replica(&self.runner, &self.world.machines[number]);
        self.world.log(ALL, || format!("{} starts", replica.label()));
        self.replicas[number] = Some(replica);
    }

    fn stop(&mut self, number: usize) {
        let Some(replica) = self.replicas[number].take() else { return };
        tokio::spawn(async move {
            replica.machine.clock.running().await;
            replica.stop.cancel();
            replica.sleep(up_to(replica.world.plan.ttl)).await;
            replica.world.log(ALL, || format!("{} closes", replica.label()));
            replica.interrupt().await;
        });
    }
}
