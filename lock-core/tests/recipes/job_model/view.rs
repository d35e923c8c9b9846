//! Reads everything that the API shows of a job, and compares it with the specification.

use lock_core::{
    Lock, Locks,
    recipes::{self, Outcome, Skip, Slot, Verdict},
};

use super::{
    specification::{History, Job},
    story::KEYS,
    terms::{Answer, Completion, Next, Occasion, Pause, Request, Run},
};
use crate::timetable::{Time, second};

pub(super) struct View {
    pub(super) dry_runs: Vec<(Request, Answer)>,
    completions: Vec<(Occasion, Option<Completion>)>,
    pub(super) history: recipes::History,
    is_listed: bool,
}

/// Returns an error from the enclosing function unless both values are equal.
macro_rules! compare {
    ($what:expr, $actual:expr, $expected:expr) => {
        let (actual, expected) = (&$actual, &$expected);
        if actual != expected {
            return Err(format!("{} is {actual:?}, but should be {expected:?}", $what));
        }
    };
}

impl View {
    /// Reads the job. `turn` selects the slot whose completion is read.
    pub(super) async fn read(locks: &Locks, lock: &Lock, slots: &[(Request, Slot)], turn: usize) -> Self {
        let mut dry_runs = Vec::new();
        for (request, slot) in slots {
            dry_runs.push((*request, answer(lock.dry_run(slot).await.unwrap())));
        }
        let (request, slot) = &slots[turn % slots.len()];
        let completions = vec![
            (request.occasion, lock.completion(slot).await.unwrap().map(completion)),
            (Occasion::Time(0), lock.last_completion().await.unwrap().map(completion)),
        ];
        let is_listed = !locks.jobs().await.unwrap().is_empty();
        Self { dry_runs, completions, history: lock.history().await.unwrap(), is_listed }
    }

    /// Describes the first difference from `job`. `running` is the start of the run that holds the lock.
    pub(super) fn compare(&self, job: &Job, running: Option<Time>, now: Time) -> Result<(), String> {
        let history = &self.history;
        compare!("being listed", self.is_listed, job.is_listed);
        compare!("the number of runs", history.runs.len(), job.history.runs.len());
        for (actual, expected) in history.runs.iter().zip(&job.history.runs) {
            let outcome = if running == Some(expected.started) { Outcome::Running } else { expected.outcome };
            compare!("a run", run(actual), Run { outcome, ..expected.clone() });
        }
        for (occasion, actual) in &self.completions {
            compare!("a completion", (occasion, actual), (occasion, &job.completion(*occasion)));
        }
        for (request, actual) in &self.dry_runs {
            let allowed = job.answers(*request, now);
            if !allowed.contains(actual) {
                compare!("a dry run", (request.occasion, vec![actual.clone()]), (request.occasion, allowed));
            }
        }
        // The history does not show the pause of a job that it knows nothing else about.
        if history.pause.is_some() || job.history != History::default() {
            compare!("`pause`", history.pause.clone().map(pause), job.current_pause(now));
        }
        compare!("`last_done`", history.last_done.clone().map(completion), job.history.last_done);
        compare!("`schedule`", history.schedule.as_deref(), job.shown_schedule().map(|it| it.text));
        let next = history.next.map(|next| match next {
            recipes::Next::At(time) => Next::At(second(time)),
            recipes::Next::Attempt { number, of } => {
                Next::Attempt { number, of, retry_at: history.retry_at.map(second) }
            }
            other => panic!("{other:?}"),
        });
        compare!(
            "`next`",
            next,
            job.next(history.runs.first().is_some_and(|run| run.outcome == Outcome::Running), now)
        );
        let is_attempt = matches!(next, Some(Next::Attempt { .. }));
        compare!("`retry_at`", history.retry_at, history.retry_at.filter(|_| is_attempt));
        let others = (history.repeats, history.attempt_of_new_replica, history.ignores_pauses);
        compare!("the rest of the history", others, (false, None, false));
        Ok(())
    }
}

pub(super) fn answer(verdict: Verdict) -> Answer {
    match verdict {
        Verdict::Due(attempt) => Answer::Due(attempt),
        Verdict::Done(done) => Answer::Done(completion(done)),
        Verdict::TooLate => Answer::TooLate,
        Verdict::TooManyAttempts(attempts) => Answer::TooManyAttempts(attempts),
        Verdict::Skipped(Skip::Paused(it)) => Answer::Paused(pause(it)),
        Verdict::Skipped(Skip::NewSchedule(since)) => Answer::NewSchedule(second(since)),
        Verdict::Skipped(Skip::RetryAt(time)) => Answer::RetryAt(second(time)),
        Verdict::Skipped(Skip::NoTimeToRetry) => Answer::NoTimeToRetry,
        Verdict::Skipped(Skip::Overdue(limit)) => Answer::Overdue(limit.as_secs()),
        other => panic!("{other:?}"),
    }
}

pub(super) fn completion(it: recipes::Completion) -> Completion {
    (it.by, second(it.at))
}

pub(super) fn pause(it: recipes::Pause) -> Pause {
    Pause { by: it.by, since: second(it.since), until: it.until.map(second) }
}

fn run(it: &recipes::Run) -> Run {
    let occasion = match (it.slot, it.key.as_deref()) {
        (Some(time), None) => Occasion::Time(second(time)),
        (None, Some(key)) => Occasion::Key(KEYS.into_iter().find(|it| *it == key).unwrap()),
        _ => panic!("{it:?}"),
    };
    let (started, took) = (second(it.started), it.took.map(|took| took.as_secs()));
    Run { by: it.by.clone(), started, took, outcome: it.outcome, attempt: it.attempt, occasion }
}
