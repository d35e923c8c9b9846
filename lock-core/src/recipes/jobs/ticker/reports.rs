//! Logs a repeating job's outages, refused requests and missed runs.

use std::time::Duration;

use tracing::{error, warn};

use super::Ticker;
use crate::{
    Error, ErrorKind,
    recipes::jobs::{
        MESSAGES,
        job::Job,
        time::{
            slot::Slot,
            wall_time::{WallTime, now, shown, whole_seconds},
        },
    },
};

/// A period in which none of the ticker's requests has succeeded.
#[derive(Debug)]
pub(super) struct Outage {
    since: WallTime,
    is_reported: bool,
}

impl Ticker {
    /// Logs the first refusal in each slot, and returns how long to wait before the next request.
    pub(super) fn note_refusal(&mut self, error: &Error, slot: &Slot) -> Duration {
        if self.refused_in.replace(slot.start) != Some(slot.start) {
            error!(target: MESSAGES, name = %self.lock.name(), %error, "the job cannot run; trying again until it can");
        }
        let left = slot.end_or_never().since(now(&self.lock.engine.requests));
        self.after_refusal.unwrap_or_else(|| self.look_every()).min(left)
    }

    /// Tracks and logs an outage. Returns `true` if a later request may succeed.
    pub(super) fn note_outage(&mut self, error: &Error) -> bool {
        if !error.is_worth_retrying() && error.kind() != ErrorKind::Lost {
            return false;
        }
        let (now, tolerance) = (now(&self.lock.engine.requests), self.look_every());
        let outage = self.outage.get_or_insert(Outage { since: now, is_reported: false });
        // Report timeouts as an outage only if they persist, because a request also times out if this process is too
        // busy to read the answer.
        let is_certain = error.kind() != ErrorKind::Timeout || now.since(outage.since) >= tolerance;
        if is_certain && !outage.is_reported {
            warn!(target: MESSAGES, name = %self.lock.name(), %error, "the server is unavailable; the job waits for it");
            outage.is_reported = true;
        }
        true
    }

    pub(super) fn note_answer(&mut self) {
        let Some(Outage { since, is_reported: true }) = self.outage.take() else { return };
        let after = whole_seconds(now(&self.lock.engine.requests).since(since));
        warn!(target: MESSAGES, name = %self.lock.name(), "the server is available again, after {after}");
    }

    pub(super) fn report_left_out(&self, slot: &Slot, why: &str) {
        let time = shown(slot.start);
        warn!(target: MESSAGES, name = %self.lock.name(), "the job was not started for {time}: {why}");
    }

    pub(super) fn report_no_retry(&self, slot: &Slot, why: &str) {
        let time = shown(slot.start);
        warn!(target: MESSAGES, name = %self.lock.name(), "the job is not retried for {time}: {why}");
    }

    /// Logs the scheduled times that were missed before this run. Only the replica that starts the next run can know
    /// that no other replica has run them.
    pub(super) fn report_missed_times(&self, job: &Job) {
        let Some((first, before)) = job.overdue_since() else { return };
        let last = job.slot().previous;
        let is_our_time = self.schedule.containing(first).is_ok_and(|slot| slot.start == first);
        if first > last || first < self.since || !is_our_time {
            return;
        }
        let times = match (shown(first), shown(last)) {
            (only, _) if first == last => only.to_string(),
            (first, last) => format!("the times from {first} to {last}"),
        };
        let why = match before.filter(|run| WallTime::from(run.ended()) > first).and_then(|run| run.took) {
            Some(took) => format!("the previous run took {}", whole_seconds(took)),
            None => "no replica could start it".into(),
        };
        warn!(target: MESSAGES, name = %self.lock.name(), "the job has missed {times}: {why}");
    }
}
