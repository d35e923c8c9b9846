//! A job of a crontab, and the plan that it stands for.

use std::{collections::BTreeMap, time::Duration};

use polylock::recipes::Schedule;

use crate::{
    args::{Cron, LineOptions},
    output::exit::Failure,
    process::{Process, Streams},
    runner::plan::{Plan, Retries, Target, Trigger},
};

/// A line with a job, together with the variables and comments that apply to it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) name: String,
    pub(super) schedule: String,
    pub(super) time_zone: Option<String>,
    pub(super) command: String,
    /// What follows the first `%`.
    pub(super) input: Option<String>,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) options: LineOptions,
}

impl Line {
    /// Makes the plan of this line. The flags of `polylock cron` apply where its comments say nothing.
    pub(super) fn plan(&self, cron: &Cron) -> Result<Plan, Failure> {
        // Unlike `Schedule::cron`, this does not quote the whole expression in its error. If the line has too few
        // fields, the expression includes a part of the command.
        Schedule::validate(&self.schedule)?;
        let retries = Retries {
            attempts: self.options.attempts.or(cron.options.attempts),
            delay: self.options.retry_after.or(cron.options.retry_after),
        };
        let trigger =
            Trigger::repeating(Schedule::cron(&self.schedule)?, self.time_zone.as_deref(), retries)?;
        let shell = self.variables.get("SHELL").map_or("/bin/sh", String::as_str);
        let process = Process {
            command: [shell, "-c", &self.command].map(Into::into).into(),
            variables: self.variables.clone(),
            directory: self.variables.get("HOME").map(Into::into),
            streams: Streams::Piped { input: self.input.clone(), prefix: format!("{}: ", self.name) },
            timeout: self.options.timeout.or(cron.options.timeout),
            drain: Some(cron.drain.unwrap_or(Duration::MAX)),
        };
        Ok(Plan { hold: cron.hold(), ..Plan::new(&self.name, Target::Exclusive, trigger, process)? })
    }
}
