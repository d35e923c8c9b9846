//! Jobs in the text format of Prometheus. The label is `name`, because Prometheus sets `job` itself.

use std::{fmt::Write, time::SystemTime};

use polylock::recipes::Outcome;

use super::{job::Job, overview::Overview};
use crate::output::time::unix_time;

type Gauge = (&'static str, &'static str, fn(&Job) -> Option<f64>);

const GAUGES: [Gauge; 9] = [
    ("job_paused", "1 if the job is paused.", |job| Some(job.history.pause.is_some().into())),
    ("job_running", "1 if the job is running.", |job| {
        Some(job.history.runs.first().is_some_and(|run| run.outcome == Outcome::Running).into())
    }),
    ("job_last_run_success", "1 if the last run that has ended completed the job.", |job| {
        Some((job.last_ended()?.outcome == Outcome::Done).into())
    }),
    ("job_last_run_duration_seconds", "How long the last run that has ended took.", |job| {
        Some(job.last_ended()?.took?.as_secs_f64())
    }),
    ("job_last_start_timestamp_seconds", "When the job was last started.", |job| {
        Some(seconds(job.history.runs.first()?.started))
    }),
    ("job_last_success_timestamp_seconds", "When the job was last completed, or 0.", |job| {
        Some(job.history.last_done.as_ref().map_or(0.0, |done| seconds(done.at)))
    }),
    ("job_next_timestamp_seconds", "When the job is due again.", |job| {
        super::next_time(&job.history).map(seconds)
    }),
    ("job_last_missed_timestamp_seconds", "The last scheduled time that passed without a success.", |job| {
        job.last_missed.map(seconds)
    }),
    ("job_runs_without_result", "How many overlapping runs have not recorded a result.", |job| {
        Some(job.runs_without_result() as f64)
    }),
];

/// The text of a set of gauges, whose names begin with `polylock_`.
pub(crate) struct Metrics(String);

impl Metrics {
    pub(super) fn of(Overview { jobs, unreadable, is_list_full }: &Overview) -> Self {
        let mut metrics = Self(String::new());
        for (metric, help, value) in GAUGES {
            metrics.gauge_of_jobs(
                metric,
                help,
                jobs.iter().filter_map(|job| Some((job.name.as_str(), value(job)?))),
            );
        }
        // Users may export single jobs to several files, in which gauges without a label would collide.
        if let Some(is_list_full) = *is_list_full {
            let unreadable = unreadable.iter().map(|name| (name.as_str(), 1.0));
            metrics.gauge_of_jobs(
                "job_unreadable",
                "1 if the job's records are missing or unreadable.",
                unreadable,
            );
            metrics.gauge(
                "job_list_full",
                "1 if the list of jobs has no room for a new job.",
                is_list_full.into(),
            );
            let now = seconds(SystemTime::now());
            metrics.gauge("job_list_timestamp_seconds", "When these metrics were read from the server.", now);
        }
        metrics
    }

    pub(crate) fn gauge(&mut self, metric: &str, help: &str, value: f64) {
        self.describe(metric, help);
        let _ = writeln!(self.0, "polylock_{metric} {value}");
    }

    pub(crate) fn gauge_of_jobs<'a>(
        &mut self,
        metric: &str,
        help: &str,
        values: impl Iterator<Item = (&'a str, f64)>,
    ) {
        self.describe(metric, help);
        for (name, value) in values {
            // A name has no line breaks.
            let name = name.replace('\\', r"\\").replace('"', "\\\"");
            let _ = writeln!(self.0, "polylock_{metric}{{name=\"{name}\"}} {value}");
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.0
    }

    fn describe(&mut self, metric: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP polylock_{metric} {help}\n# TYPE polylock_{metric} gauge");
    }
}

fn seconds(time: SystemTime) -> f64 {
    unix_time(time) as f64
}
