//! What has happened in a story. All times and durations are in milliseconds.

use std::{fmt, ops::Range};

use crate::timetable::Settings;

pub(super) type Millis = u64;

pub(super) const SECOND: Millis = 1000;

/// The end of something that has not ended.
pub(super) const NEVER: Millis = 999_999_999;

#[derive(Default)]
pub(super) struct Timeline {
    /// Every replica that was started, with the time from its start until it was stopped or crashed.
    pub(super) replicas: Vec<(Settings, Range<Millis>)>,
    pub(super) runs: Vec<Run>,
    pub(super) pauses: Vec<Range<Millis>>,
    /// The resets that have cleared something.
    pub(super) resets: Vec<Millis>,
    /// When a request has failed, a lock was lost or a replica has crashed.
    pub(super) faults: Vec<Millis>,
    /// The faults that have hit a write, which may have counted an attempt that never ran.
    pub(super) failed_writes: Vec<Millis>,
}

#[derive(Debug)]
pub(super) struct Run {
    /// An index into [`Timeline::replicas`].
    pub(super) replica: usize,
    pub(super) scheduled: Millis,
    pub(super) number: u32,
    pub(super) during: Range<Millis>,
    /// Whether the work has succeeded, or `None` if it was dropped.
    pub(super) succeeded: Option<bool>,
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replicas, runs, pauses, resets, faults, failed_writes } = self;
        replicas
            .iter()
            .enumerate()
            .try_for_each(|(index, replica)| writeln!(f, "replica {index}: {replica:?}"))?;
        runs.iter().try_for_each(|run| writeln!(f, "{run:?}"))?;
        let faults: Vec<_> =
            faults.chunk_by(|a, b| b - a < 10 * SECOND).map(|it| it[0]..it[it.len() - 1]).collect();
        write!(f, "pauses {pauses:?}, resets {resets:?}, faults {faults:?}, failed writes {failed_writes:?}")
    }
}
