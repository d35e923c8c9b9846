//! The events that record the start and the end of each run.

use std::time::Instant;

use polylock::{
    FencingToken, Guard, Name,
    recipes::{Job, Outcome},
};

use super::{environment, plan::Plan};
use crate::output::{exit, log};

/// A run whose start has been logged.
pub(super) struct RunLog {
    name: Name,
    label: String,
    token: FencingToken,
    slot: Option<String>,
    attempt: Option<u32>,
    started: Instant,
}

impl RunLog {
    pub(super) fn start(plan: &Plan, guard: &Guard, job: Option<&Job>) -> Self {
        let run = Self {
            name: guard.name().clone(),
            label: guard.label().into(),
            token: guard.fencing_token(),
            slot: environment::slot(plan, job.map(Job::slot)),
            attempt: job.map(Job::attempts),
            started: Instant::now(),
        };
        run.log("run started", None);
        run
    }

    /// Logs the outcome, and returns it.
    pub(super) fn end(self, outcome: Outcome) -> Outcome {
        self.log("run ended", Some(outcome));
        outcome
    }

    fn log(&self, message: &str, outcome: Option<Outcome>) {
        tracing::info!(
            target: log::RUNS,
            name = %self.name,
            slot = self.slot,
            attempt = self.attempt,
            token = %self.token,
            label = self.label,
            result = outcome.map(|outcome| outcome.as_str()),
            exit_code = outcome.and_then(exit::of_outcome),
            duration_seconds = outcome.map(|_| self.started.elapsed().as_secs_f64()),
            "{message}"
        );
    }
}
