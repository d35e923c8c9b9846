//! Jobs for people.

use std::{
    io::{self, Write},
    iter,
    time::{Duration, SystemTime},
};

use polylock::recipes::{Next, Outcome, Run};

use super::Job;
use crate::{once, screen, table::Table};

/// A line for each job.
pub(super) fn jobs(out: &mut dyn Write, jobs: &[Job], now: SystemTime) -> io::Result<()> {
    let rows = jobs.iter().map(|Job { name, history }| {
        let [result, when, took, on] = match history.runs.first() {
            Some(run) => cells(run, now),
            None => ["not run yet", "-", "-", "-"].map(Into::into),
        };
        let next = match history.next {
            Some(Next::Attempt { number, of: Some(most) }) => format!("attempt {number} of {most}"),
            Some(Next::Attempt { number, of: None }) => format!("attempt {number}"),
            Some(Next::At(time)) => match time.duration_since(now) {
                Ok(left) => format!("in {}", rough(left)),
                Err(late) => format!("due for {}", rough(late.duration())),
            },
            _ => "-".into(),
        };
        [name.to_string(), result, when, took, on, next]
    });
    write(out, ["JOB", "LAST RESULT", "WHEN", "TOOK", "ON", "NEXT"], rows)
}

/// A line for each run of a job.
pub(super) fn runs(out: &mut dyn Write, job: &Job, now: SystemTime) -> io::Result<()> {
    let rows = job.history.runs.iter().map(|run| {
        let [result, when, took, on] = cells(run, now);
        let slot = run.key.clone().or_else(|| run.slot.map(once::timestamp)).unwrap_or_default();
        [slot, run.attempt.to_string(), result, when, took, on]
    });
    write(out, ["SLOT", "ATTEMPT", "RESULT", "WHEN", "TOOK", "ON"], rows)
}

/// For example `12m ago`. A time that is well in the future comes from a wrong clock.
pub(crate) fn relative(time: SystemTime, now: SystemTime) -> String {
    match now.duration_since(time).map_err(|ahead| ahead.duration()) {
        Err(ahead) if ahead > Duration::from_secs(60) => format!("{} ahead", rough(ahead)),
        ago => format!("{} ago", rough(ago.unwrap_or_default())),
    }
}

fn cells(run: &Run, now: SystemTime) -> [String; 4] {
    let so_far = now.duration_since(run.started).ok().filter(|_| run.outcome == Outcome::Running);
    let took = match run.took.or(so_far) {
        Some(took) if took < Duration::from_secs(10) => format!("{:.1}s", took.as_secs_f64()),
        Some(took) => rough(took),
        None => "-".into(),
    };
    [run.outcome.to_string(), relative(run.ended(), now), took, run.by.clone()]
}

/// In the largest unit of which it has at least two.
fn rough(time: Duration) -> String {
    let seconds = time.as_secs();
    let unit = [(86_400, 'd'), (3600, 'h'), (60, 'm')].into_iter().find(|(length, _)| seconds >= 2 * length);
    let (length, unit) = unit.unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

fn write(out: &mut dyn Write, titles: [&str; 6], rows: impl Iterator<Item = [String; 6]>) -> io::Result<()> {
    let (mut table, width) = (Table::new(iter::once(titles.map(String::from)).chain(rows)), screen::width());
    // The end of a label tells the pods of one deployment apart.
    if let Some(labels) = titles.iter().position(|title| *title == "ON") {
        table = table.shorten(labels, width);
    }
    table.write(out, width)
}
