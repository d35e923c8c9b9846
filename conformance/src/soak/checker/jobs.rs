use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lock_core::recipes::Slot;

use super::{
    super::{
        event::JobEvent,
        job::{Job, Kind},
    },
    Violation,
};

/// Checks the jobs of one round. The events of different clients may arrive in any order.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// When the round began, as a time since 1970.
    began: Duration,
    /// Whether no earlier round had jobs with these names.
    are_new: bool,
    jobs: BTreeMap<Job, Reports>,
    /// The latest list of jobs.
    pub(super) listed: BTreeSet<String>,
}

/// What the clients have reported of one job.
#[derive(Debug, Default)]
struct Reports {
    /// The clients that are trying to run the job.
    due: BTreeSet<usize>,
    runs: Vec<Run>,
    /// For each slot that is done, the earliest time at which that was known.
    marks: BTreeMap<Duration, Duration>,
}

#[derive(Debug)]
struct Run {
    client: usize,
    slot: Duration,
    asked: Duration,
    at: Duration,
}

impl Jobs {
    pub(super) fn new(began: Duration, are_new: bool) -> Self {
        Self { began, are_new, ..Self::default() }
    }

    pub(super) fn told(&mut self, client: usize, job: &Job, event: JobEvent) -> Result<(), Violation> {
        if let JobEvent::Runs { slot, wall_time, .. } = event
            && let Some(why) = self.why_not_scheduled(job.kind, slot, wall_time)
        {
            let text = format!("client {client} ran {:?} at {wall_time:?} for {slot:?}, {why}", job.name);
            return Err(Violation::of(&job.name, text));
        }
        let Reports { due, runs, marks } = self.jobs.entry(job.clone()).or_default();
        match event {
            JobEvent::Due => _ = due.insert(client),
            JobEvent::Runs { slot, asked, at, .. } => runs.push(Run { client, slot, asked, at }),
            JobEvent::Marked { slot, at } => {
                marks.entry(slot).and_modify(|earliest| *earliest = at.min(*earliest)).or_insert(at);
            }
        }
        for Run { client, slot, at, .. } in runs {
            let is_earlier =
                |(done, marked): &(&Duration, &Duration)| covers(job.kind, **done, *slot) && **marked <= *at;
            if let Some((done, marked)) = marks.iter().find(is_earlier) {
                let text = format!(
                    "client {client} started {:?} for {slot:?}, {:?} after {done:?} was marked as done",
                    job.name,
                    *at - *marked
                );
                return Err(Violation::of(&job.name, text));
            }
        }
        Ok(())
    }

    /// Returns a violation if a due job has not run since `healed`, or if a job has run but is not listed.
    ///
    /// This ignores the clients that are `gone`, and jobs that the server may have refused to add to the list.
    pub(super) fn awaited(
        &self,
        healed: Duration,
        gone: &BTreeSet<usize>,
        refused_since: impl Fn(Duration) -> bool,
    ) -> Option<Violation> {
        self.jobs.iter().find_map(|(Job { name, kind }, Reports { due, runs, .. })| {
            let has_run = runs.iter().any(|run| *kind == Kind::Single || run.slot >= healed);
            let must_be_listed = |run: &Run| !gone.contains(&run.client) && !refused_since(run.asked);
            if !has_run && !due.is_subset(gone) {
                Some(Violation::of(name, format!("the job {name:?} is due and has not run")))
            } else if !self.listed.contains(name) && runs.iter().any(must_be_listed) {
                Some(Violation::of(name, format!("the job {name:?} has run and is not listed")))
            } else {
                None
            }
        })
    }

    /// Checks that every slot that is marked as done has had a run. Call this after all events have arrived.
    pub(super) fn end(&self) -> Result<(), Violation> {
        for (Job { name, kind }, Reports { runs, marks, .. }) in &self.jobs {
            let has_run = |slot: &&Duration| runs.iter().any(|run| covers(*kind, run.slot, **slot));
            if let Some(slot) = marks.keys().find(|slot| !has_run(slot)) {
                return Err(Violation::of(name, format!("{name:?} is done for {slot:?}, but nobody ran it")));
            }
        }
        Ok(())
    }

    fn why_not_scheduled(&self, kind: Kind, slot: Duration, wall_time: Duration) -> Option<&'static str> {
        let period = kind.period();
        let (early, is_before_the_job) = match kind {
            Kind::Single | Kind::Keys => return None,
            Kind::Period => (Slot::tolerance(period), slot + period <= self.began),
            // A new job waits for its next scheduled time, whereas an existing job catches up on the latest missed
            // time.
            Kind::Cron if self.are_new => (Duration::ZERO, slot + Duration::from_millis(1) <= self.began),
            Kind::Cron => (Duration::ZERO, slot + period <= self.began),
        };
        if !slot.as_nanos().is_multiple_of(period.as_nanos()) {
            Some("which is no time of its schedule")
        } else if slot > wall_time + early {
            Some("which is still to come")
        } else {
            is_before_the_job.then_some("which is from before it was due")
        }
    }
}

/// Returns `true` if completing the slot `done` also completes `slot`.
fn covers(kind: Kind, done: Duration, slot: Duration) -> bool {
    if kind.has_keys() { done == slot } else { done >= slot }
}
