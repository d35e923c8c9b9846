//! The states in which a step can leave a job, given what it returned and which fault has hit it.

use lock_core::recipes::Outcome;

use super::{
    specification::{History, Job},
    story::{End, FaultKind},
    terms::{Answer, Occasion, Request},
};
use crate::timetable::Time;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) job: Job,
    /// The history as the running job knows it. The job writes it at its end, even if that failed at its start.
    known_history: History,
    /// Whether the latest completion could not be written to the history, which infers it from the progress.
    is_inferred: bool,
    /// Whether the history is damaged, so that the model cannot predict it.
    pub(super) is_open: bool,
}

/// How a run has ended.
pub(super) struct Ending<'a> {
    pub(super) by: &'a str,
    pub(super) occasion: Occasion,
    pub(super) started: Time,
    pub(super) end: End,
    pub(super) succeeded: bool,
    pub(super) hit: Option<FaultKind>,
}

impl State {
    /// `answer` is `None` if the start has failed.
    pub(super) fn after_start(
        &self,
        request: Request,
        answer: Option<&Answer>,
        hit: Option<FaultKind>,
        by: &str,
        now: Time,
    ) -> Vec<Self> {
        let mut states = Vec::new();
        for allowed in
            self.job.answers(request, now).iter().filter(|it| answer.is_none_or(|answer| answer == *it))
        {
            let mut new = self.clone();
            new.job.start(request, allowed, by, now);
            new.known_history = new.job.history.clone();
            if let Answer::Due(_) = allowed {
                new.is_open |= std::mem::take(&mut new.is_inferred) && request.occasion.key().is_some();
            }
            if is_harmful(hit, answer.is_some()) {
                // A run may begin only after its attempt was counted.
                states.extend(
                    self.mixtures(&new).filter(|it| answer.is_none() || it.job.progress == new.job.progress),
                );
            } else if answer.is_some() {
                states.push(new);
            }
        }
        states
    }

    /// Returns the states after the end of the run that holds the lock.
    pub(super) fn after_end(&self, ending: &Ending<'_>, now: Time) -> Vec<Self> {
        let Ending { by, occasion, started, end, succeeded, hit } = *ending;
        let written = |outcome, ended| {
            let mut new = Self { is_inferred: false, ..self.clone() };
            new.job.history = self.known_history.clone();
            if outcome == Outcome::Done {
                new.job.complete(occasion, by, now);
            }
            new.job.record(started, outcome, ended);
            new
        };
        let is_harmed = is_harmful(hit, succeeded);
        let mut states = match end {
            End::Drop => return vec![self.clone()],
            _ if !succeeded && !is_harmed => return Vec::new(),
            End::Fail(outcome) => vec![written(failure(outcome), Some(now))],
            _ if succeeded => vec![written(Outcome::Done, (end == End::Complete).then_some(now))],
            _ if hit == Some(FaultKind::LostLock) => vec![written(Outcome::Lost, Some(now))],
            _ => vec![written(Outcome::Done, Some(now)), written(Outcome::Done, None)],
        };
        if !is_harmed {
            return states;
        }
        let completes = !matches!(end, End::Fail(_));
        if completes && (succeeded || hit != Some(FaultKind::LostLock)) {
            // The completion was recorded, but not in the history.
            let mut new = Self { is_inferred: true, ..written(Outcome::Done, Some(now)) };
            if let Occasion::Time(time) = occasion {
                // A forced run of an earlier slot then shows as a further run of the latest slot.
                new.is_open |= self.job.completion(Occasion::Time(time + 1)).is_some();
            } else {
                (new.job.history, new.is_inferred) = (self.job.history.clone(), self.is_inferred);
            }
            states.push(new);
        }
        // A run that has only lost its lock "briefly acquires it again to write the history".
        if hit != Some(FaultKind::LostLock) && !(completes && succeeded) {
            states.push(self.clone());
        }
        states.iter_mut().for_each(|it| it.is_open |= self.known_history != self.job.history);
        states
    }

    /// Returns the states after the end of a run that was detached or has lost its lock.
    pub(super) fn after_late_end(
        &self,
        ending: &Ending<'_>,
        is_detached: bool,
        is_busy: bool,
        now: Time,
    ) -> Vec<Self> {
        let (outcome, should_succeed) = match (ending.end, is_detached) {
            (End::Drop, _) => return vec![self.clone()],
            (End::Fail(outcome), true) => (outcome, !is_busy),
            (_, true) => (Outcome::Done, !is_busy),
            (End::Fail(outcome), false) => (failure(outcome), true),
            (_, false) => (Outcome::Lost, false),
        };
        let mut new = Self { is_open: self.is_inferred, ..self.clone() };
        new.job.record(ending.started, outcome, Some(now));
        match ending.hit {
            None if ending.succeeded != should_succeed => Vec::new(),
            None if is_busy => vec![self.clone()],
            None => vec![new],
            Some(_) if ending.succeeded && is_detached => vec![new],
            Some(_) if ending.succeeded && !should_succeed => Vec::new(),
            Some(_) => vec![self.clone(), new],
        }
    }

    /// Returns the states after an operator's step. `result` is `None` if the step has failed.
    pub(super) fn after_operation(
        &self,
        operation: impl Fn(&mut Job) -> String,
        result: Option<&str>,
        hit: Option<FaultKind>,
    ) -> Vec<Self> {
        let mut new = self.clone();
        let expected = operation(&mut new.job);
        new.is_open |= self.is_inferred && new.job.progress != self.job.progress;
        match result {
            None => self.mixtures(&new).collect(),
            // A removal whose reply was lost is repeated, and then finds nothing to remove.
            Some(result) if result != expected && !(hit.is_some() && result == "false") => Vec::new(),
            Some(_) if is_harmful(hit, true) => {
                let unwritten = Job { history: self.job.history.clone(), ..new.job.clone() };
                vec![Self { job: unwritten, ..new.clone() }, new]
            }
            Some(_) => vec![new],
        }
    }

    /// Returns the states in which each part of the job is either unchanged or that of `new`.
    fn mixtures<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = Self> {
        (0..16).map(move |bits: u8| {
            let pick = |bit: u8| if bits & bit == 0 { self } else { new };
            let job = Job {
                progress: pick(1).job.progress.clone(),
                history: pick(2).job.history.clone(),
                pause: pick(4).job.pause.clone(),
                is_listed: pick(8).job.is_listed,
            };
            Self { job, is_inferred: pick(2).is_inferred, ..new.clone() }
        })
    }
}

/// Only `complete` can mark a job as done.
fn failure(outcome: Outcome) -> Outcome {
    if outcome == Outcome::Done { Outcome::Failed(None) } else { outcome }
}

/// Returns `true` if the fault may have kept a record from being written. A call that succeeds after a lost request or
/// reply has repeated that request.
fn is_harmful(hit: Option<FaultKind>, succeeded: bool) -> bool {
    hit.is_some_and(|kind| !succeeded || !matches!(kind, FaultKind::LostRequest | FaultKind::LostReply))
}
