//! What the manual promises about a repeating job, as checks of a timeline.

use std::ops::Range;

use super::timeline::{Millis, Run, SECOND, Timeline};
use crate::timetable::{Settings, Timetable};

/// How long the effects of a fault may last: the lease of a crashed replica, and the delays between failed requests.
const RECOVERY: Millis = 30 * SECOND;

/// How late an undisturbed run may start.
const PROMPT: Millis = 2 * SECOND;

/// "After a reset, a repeating job starts within ten seconds."
const AFTER_A_RESET: Millis = 10 * SECOND;

impl Timeline {
    /// Checks that this run was allowed to start. Returns what is notable about it.
    pub(super) fn check_run(&self, index: usize) -> Result<&'static str, &'static str> {
        let run = &self.runs[index];
        let (time, now, (settings, alive)) = (run.scheduled, run.during.start, &self.replicas[run.replica]);
        let require = |holds: bool, otherwise| if holds { Ok(()) } else { Err(otherwise) };
        let is_calm = self.is_calm(now..now);
        let slack = if is_calm { 0 } else { RECOVERY };

        require(settings.timetable.has(time / SECOND), "its time is not in the schedule")?;
        require(time <= now, "it starts early")?;
        require(now <= alive.end + slack, "its replica was stopped")?;
        // After missed times, polylock "runs the job for the most recent missed time only".
        // A replica that has waited for the lock runs the time that it waited for, for one more slot.
        let end = next_time(settings.timetable, time);
        let has_waited = (!is_calm || self.is_running(now - PROMPT..now - 1)) && alive.start < end;
        require(now <= end + slack + if has_waited { end - time } else { 0 }, "a later time has come")?;
        require(!self.pauses.iter().any(|it| it.start + slack < now && now < it.end), "the job is paused")?;
        // A run that has lost its lock takes a moment to notice that.
        if let Some(previous) = self.runs[..index].last().filter(|_| is_calm) {
            require(previous.during.end <= now, "the previous run has not ended")?;
        }

        let reset = self.last_reset(now);
        let since_reset = || self.runs[..index].iter().filter(|it| it.during.start >= reset);
        let is_done = |it: &Run| it.scheduled >= time && it.succeeded == Some(true) && self.was_recorded(it);
        require(!since_reset().any(is_done), "its time is done")?;

        // A run for another time begins the count of attempts anew.
        let earlier = since_reset().next_back().filter(|it| it.scheduled == time);
        let number = earlier.map_or(1, |it| it.number + 1);
        let has_lost_attempts = self.has_failed_write(time..now);
        require(run.number == number || (run.number > number && has_lost_attempts), "its number is wrong")?;
        require(settings.attempts.is_none_or(|limit| run.number <= limit), "no attempts were left")?;

        if let Some(earlier) = earlier {
            // "If the run crashed and could not record its end, the delay is counted from the run's start instead."
            let end = if self.was_recorded(earlier) {
                earlier.during.end
            } else {
                earlier.during.start - slack_of(self, earlier)
            };
            require(
                now >= end + settings.delay_after(earlier.number) * SECOND,
                "its retry delay is not over",
            )?;
        }
        // "Without `--retry-after`, a process never retries its own failed run."
        let is_own = |it: &Run| it.scheduled == time && it.replica == run.replica && self.was_recorded(it);
        require(
            settings.retry_after.is_some() || !since_reset().any(is_own),
            "its replica has had its attempt",
        )?;

        // A reset overrides the remaining rules.
        if reset > 0 && since_reset().next().is_none() {
            return Ok("run after a reset");
        }
        if let Some(limit) = settings.catch_up.filter(|_| !has_lost_attempts) {
            let due = earlier.map_or(time, |it| it.during.end + settings.delay_after(it.number) * SECOND);
            let slack = slack + earlier.map_or(0, |it| slack_of(self, it));
            require(now <= due + limit * SECOND + slack, "it is beyond the catch-up limit")?;
        }
        if run.number == 1 {
            // Only the latest pause is stored.
            let pause = self.pauses.iter().rfind(|it| it.start <= now);
            require(
                !pause.is_some_and(|it| it.contains(&time) && it.end <= now),
                "its time fell into a pause",
            )?;
            require(self.may_be_in_effect(run.replica, time), "its time is older than its schedule")?;
        }
        Ok(match earlier {
            None if now > time + PROMPT => "late run",
            None => "punctual run",
            Some(earlier) if earlier.succeeded.is_none() => "retry of a dropped run",
            Some(earlier) if earlier.replica == run.replica => "retry by the same replica",
            Some(_) => "retry by another replica",
        })
    }

    /// Checks that if the server answers and a replica is alive, every scheduled time is run, or is skipped for a
    /// reason that the manual names. Returns the reason why this replica has not been expected to start a run by
    /// `now`.
    pub(super) fn check_waiting(&self, replica: usize, now: Millis) -> Result<&'static str, &'static str> {
        let (settings, alive) = &self.replicas[replica];
        let time = settings.timetable.latest(now / SECOND) * SECOND;
        let reset = self.last_reset(now);
        let since_reset = || self.runs.iter().filter(|it| (reset..=now).contains(&it.during.start));
        let earlier = since_reset().rfind(|it| it.scheduled == time);
        let due = earlier.map_or(time, |it| it.during.end + settings.delay_after(it.number) * SECOND);
        let is_own = |it: &Run| it.scheduled == time && it.replica == replica && it.during.start <= now;
        let is_reset = reset > 0 && since_reset().next().is_none();
        let has_lost_attempts = self.has_failed_write(time..now);

        Ok(if !self.is_calm(now..now) {
            "fault"
        } else if self.is_running(now - PROMPT..now) {
            "running"
        } else if since_reset().any(|it| it.scheduled >= time && it.succeeded == Some(true)) {
            "done"
        } else if self.pauses.iter().any(|it| it.start <= now && time < it.end) {
            "paused"
        } else if now < time.max(alive.start).max(reset + AFTER_A_RESET) + PROMPT {
            "just due"
        } else if earlier.is_some() && since_reset().next_back().is_some_and(|it| it.scheduled != time) {
            // After a run for another time, the job has forgotten that this one is unfinished.
            "forgotten attempts"
        } else if has_lost_attempts && (is_reset || has_limits(settings)) {
            "unknown attempts"
        } else if is_reset {
            return Err("the job was reset");
        } else if !earlier.is_some_and(|it| self.carries_over(it, replica, now))
            && !self.is_in_effect(replica, time)
        {
            "new schedule"
        } else if earlier.is_some_and(|it| settings.attempts.is_some_and(|limit| it.number >= limit)) {
            "no attempts left"
        } else if now < due + PROMPT {
            "retry delay"
        } else if settings.retry_after.is_none() && self.runs.iter().any(is_own) {
            "own attempt made"
        } else if settings.retry_after.is_none() && earlier.is_some() && reset >= time.max(alive.start) {
            // A replica that had finished with this time before a reset does not take over a failed rerun.
            "finished before a reset"
        } else if settings
            .catch_up
            .is_some_and(|limit| now > self.earliest_due(settings, earlier, time) + limit * SECOND)
        {
            "beyond the catch-up limit"
        } else {
            return Err("the time is due");
        })
    }

    fn earliest_due(&self, settings: &Settings, earlier: Option<&Run>, time: Millis) -> Millis {
        let Some(run) = earlier else { return time };
        let end =
            if self.was_recorded(run) { run.during.end } else { run.during.start - slack_of(self, run) };
        end + settings.delay_after(run.number) * SECOND
    }

    /// "A new job waits for its next time, and so does a job whose schedule was changed", unless the old schedule has
    /// that time too.
    fn may_be_in_effect(&self, replica: usize, time: Millis) -> bool {
        let first = self.first_with_schedule(replica);
        let had_time = |(settings, _): &(Settings, Range<Millis>)| settings.timetable.has(time / SECOND);
        time >= self.replicas[first].1.start || self.replicas[..first].iter().any(had_time)
    }

    /// Returns `true` if some replica has had the chance to record this replica's schedule before `time`.
    fn is_in_effect(&self, replica: usize, time: Millis) -> bool {
        self.replicas[self.first_with_schedule(replica)..=replica].iter().any(|(_, alive)| {
            let mut chances = (alive.start..alive.end.min(time)).step_by(10_000).map(|at| at..at + PROMPT);
            chances.any(|it| it.end < alive.end.min(time) && self.is_calm(it.clone()) && !self.is_running(it))
        })
    }

    /// Returns `true` if this run's slot is still current under its own schedule, and at most one change has followed.
    fn carries_over(&self, run: &Run, replica: usize, now: Millis) -> bool {
        let timetable = self.replicas[run.replica].0.timetable;
        // A retry that the old catch-up limit has skipped stays skipped.
        let is_unchanged = |it: &Settings| it.timetable == timetable && it.catch_up.is_none();
        let mut between = run.replica..self.first_with_schedule(replica);
        now < next_time(timetable, run.scheduled) && between.all(|it| is_unchanged(&self.replicas[it].0))
    }

    /// Returns the first of the consecutive replicas that share this one's timetable.
    fn first_with_schedule(&self, replica: usize) -> usize {
        let timetable = self.replicas[replica].0.timetable;
        self.replicas[..replica]
            .iter()
            .rposition(|it| it.0.timetable != timetable)
            .map_or(0, |other| other + 1)
    }

    fn last_reset(&self, now: Millis) -> Millis {
        self.resets.iter().copied().rfind(|reset| *reset <= now).unwrap_or(0)
    }

    fn is_running(&self, span: Range<Millis>) -> bool {
        self.runs.iter().any(|run| run.during.start <= span.end && span.start <= run.during.end)
    }

    /// Returns `true` if no fault can have had an effect in this span, including its end.
    fn is_calm(&self, span: Range<Millis>) -> bool {
        let first = self.faults.partition_point(|fault| fault + RECOVERY < span.start);
        self.faults.get(first).is_none_or(|fault| *fault > span.end)
    }

    fn has_failed_write(&self, span: Range<Millis>) -> bool {
        self.failed_writes.iter().any(|write| (span.start..=span.end).contains(write))
    }

    /// Returns `true` if nothing can have kept this run from recording its result.
    fn was_recorded(&self, run: &Run) -> bool {
        run.succeeded.is_some() && self.is_calm(run.during.end..run.during.end)
    }
}

/// Returns how far faults can have moved the recorded times of a run from those of its work.
fn slack_of(timeline: &Timeline, run: &Run) -> Millis {
    if timeline.is_calm(run.during.start..run.during.start) { 0 } else { RECOVERY }
}

fn has_limits(settings: &Settings) -> bool {
    settings.attempts.is_some() || settings.retry_after.is_some() || settings.catch_up.is_some()
}

fn next_time(timetable: Timetable, time: Millis) -> Millis {
    timetable.after(time / SECOND) * SECOND
}
