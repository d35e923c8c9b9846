//! Checks `Lock::repeat` against the manual, on generated stories.
//!
//! [`driver`] plays a [`story`] with real replicas, and returns a [`timeline`]. Then [`rules`] checks that each run was
//! allowed to start, and that no replica waited while a run was due.

mod driver;
mod rules;
mod story;
mod timeline;

use self::timeline::SECOND;
use crate::{
    coverage::Coverage,
    generated::{Seeds, properties},
    support::on_paused_time,
};

properties!(every_time_runs_once_or_is_skipped_for_a_reason);

fn every_time_runs_once_or_is_skipped_for_a_reason(seeds: Seeds) {
    let coverage = Coverage::default();
    seeds.check(70, story::stories(), |story| {
        let (timeline, end) = on_paused_time(driver::play(&story));
        for (index, run) in timeline.runs.iter().enumerate() {
            let kind = timeline.check_run(index);
            coverage.count(kind.unwrap_or_else(|why| panic!("{run:?} is wrong: {why}\n{timeline}")));
        }
        for (replica, (_, alive)) in timeline.replicas.iter().enumerate() {
            for now in (alive.start..alive.end.min(end)).step_by(3 * SECOND as usize) {
                let reason = timeline.check_waiting(replica, now);
                coverage.count(
                    reason.unwrap_or_else(|why| {
                        panic!("replica {replica} waits at {now}, but {why}\n{timeline}")
                    }),
                );
            }
        }
    });
    coverage.require(
        seeds,
        &[
            "punctual run",
            "late run",
            "run after a reset",
            "retry of a dropped run",
            "retry by the same replica",
            "retry by another replica",
            "fault",
            "running",
            "done",
            "paused",
            "new schedule",
            "no attempts left",
            "retry delay",
            "own attempt made",
            "beyond the catch-up limit",
        ],
    );
}
