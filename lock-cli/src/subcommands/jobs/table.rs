//! Formats jobs as tables.

use std::{
    io::{self, Write},
    iter,
    time::{Duration, SystemTime},
};

use polylock::recipes::{History, Next, Outcome, Run};

use super::Job;
use crate::output::{screen, secrets::shown_name, stderr::escape, table::Table, time::Zone};

/// Writes a line for each job.
pub(super) fn jobs(out: &mut dyn Write, jobs: &[Job], now: SystemTime) -> io::Result<()> {
    let rows = jobs.iter().map(|Job { name, history, .. }| {
        let [result, when, took, on] = match history.runs.first() {
            Some(run) => cells(run, now),
            None => ["not run yet", "-", "-", "-"].map(Into::into),
        };
        vec![shown_name(name.as_str()), result, when, took, on, next(history, now), schedule(history)]
    });
    let table = table(&["JOB", "LAST RESULT", "WHEN", "TOOK", "ON", "NEXT", "SCHEDULE"], rows);
    // If the labels in the column "ON" are too long, keep their ends, which tell the pods of one deployment apart.
    table.with_notes(screen::width()).shorten(4, screen::width()).write(out, screen::width())
}

/// Writes a line for each run of a job, and then one for its schedule.
pub(super) fn runs(
    out: &mut dyn Write,
    Job { history, last_missed, .. }: &Job,
    now: SystemTime,
) -> io::Result<()> {
    let zone = Zone::recorded(history.time_zone.as_deref());
    let rows = history.runs.iter().map(|run| {
        let [result, when, took, on] = cells(run, now);
        let slot =
            run.key.clone().or_else(|| run.slot.map(|slot| zone.for_programs(slot))).unwrap_or_default();
        vec![slot, run.attempt.to_string(), result, when, took, on]
    });
    let table = table(&["SLOT", "ATTEMPT", "RESULT", "WHEN", "TOOK", "ON"], rows);
    table.shorten(5, screen::width()).write(out, screen::width())?;
    let missed = last_missed.map(|time| format!("; last missed: {}", zone.for_people(time)));
    match schedule(history) + &missed.unwrap_or_default() {
        line if line.is_empty() => Ok(()),
        line => writeln!(out, "\n{}", screen::wrap(&escape(&line), screen::width(), 2)),
    }
}

fn next(history: &History, now: SystemTime) -> String {
    match history.next {
        Some(Next::Attempt { number, of }) => {
            let of = of.map(|most| format!(" of {most}")).unwrap_or_default();
            let when = match history.retry_at.and_then(|at| at.duration_since(now).ok()) {
                // Show no time, because we cannot know when cron will start the job again.
                _ if !history.repeats && history.runs.first().is_some_and(|run| run.key.is_none()) => {
                    " if started".into()
                }
                Some(left) => format!(" in {}", rough(left)),
                None => String::new(),
            };
            format!("attempt {number}{of}{when}")
        }
        Some(Next::At(time)) => match time.duration_since(now) {
            Ok(left) => format!("in {}", rough(left)),
            Err(late) => format!("due for {}", rough(late.duration())),
        },
        _ if history.pause.is_some() => "paused".into(),
        _ => "-".into(),
    }
}

/// Describes the schedule, for example `0 9 * * * in Europe/Berlin; next: Mon 2026-12-28 09:00 CET`.
fn schedule(history: &History) -> String {
    let zone = Zone::recorded(history.time_zone.as_deref());
    let in_zone = history.time_zone.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();
    let parts = [
        history.schedule.as_ref().map(|rule| format!("{rule}{in_zone}")),
        super::next_time(history).map(|time| format!("next: {}", zone.for_people(time))),
        history.attempt_of_new_replica.map(|number| format!("attempt {number} if a replica starts")),
        history.pause.as_ref().map(|pause| {
            let until =
                pause.until.map(|until| format!(" until {}", zone.for_people(until))).unwrap_or_default();
            format!("paused by {} since {}{until}", pause.by, zone.for_people(pause.since))
        }),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Formats a time like `12m ago`. A time that is well in the future comes from a wrong clock.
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

/// Formats a duration in the largest unit that fits into it at least twice.
fn rough(time: Duration) -> String {
    let seconds = time.as_secs();
    let unit = [(86_400, 'd'), (3600, 'h'), (60, 'm')].into_iter().find(|(length, _)| seconds >= 2 * length);
    let (length, unit) = unit.unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

fn table(titles: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Table {
    Table::new(iter::once(titles.iter().map(ToString::to_string).collect()).chain(rows))
}
