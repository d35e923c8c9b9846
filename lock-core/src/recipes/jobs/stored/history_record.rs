use std::{fmt, time::Duration};

use tracing::warn;

use super::{
    progress::{CLOCK_SKEW, Completion, Progress},
    run::Run,
};
use crate::{
    Error, ErrorKind, FencingToken, Guard, Name, Result,
    outcome::Outcome,
    recipes::jobs::time::{
        slot::{Origin, Slot},
        wall_time::{WallTime, millis},
    },
    state::{Record, RecordVersion},
};

const FORMAT: &str = "polylock-runs 1";

/// The length in bytes to which the keys of earlier runs are truncated, so that all runs fit into a record.
const SHORT_KEY: usize = 32;

/// The record behind a job's [`History`].
///
/// Only [`Progress`] decides whether a job is done, so a job runs even if its history cannot be written.
///
/// After `polylock-runs 1`, each line begins with a keyword. Readers skip lines that they do not know.
///
/// The fields `is_done` and `next_slot` tell when the job is due, and whether a slot has been skipped. Only these
/// methods change them:
///
/// | Method | Event | `is_done` | `next_slot` |
/// | --- | --- | --- | --- |
/// | [`plan`](Self::plan) | The job becomes known. | | the slot's end |
/// | [`start`](Self::start) | A run starts. | whether the slot is already complete | the slot's end, unless the run is outside a repeating job's schedule |
/// | [`complete`](Self::complete), [`detach`](Self::detach) | A run completes its slot. | `true` | |
/// | [`catch_up`](Self::catch_up) | A completion is missing from the history, and no key has run since. | `true` | cleared if the run is missing too, and its slot is not earlier |
/// | [`pass_over`](Self::pass_over) | A slot is skipped. | `true` | the slot's end |
/// | [`keep_unfinished`](Self::keep_unfinished) | A new schedule includes the unfinished slot. | | the slot's end |
/// | [`reset`](Self::reset) | The key or the times of the latest run are reset. | `false` | cleared if it came from a clock that is ahead |
/// | [`retire`](Self::retire) | A repeating job is forgotten. | `true` | cleared |
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistoryRecord {
    /// When the job first became known, or returned after it was forgotten.
    pub(crate) since: Option<WallTime>,
    /// When the job's name was last written to the [list of jobs](job_index).
    pub(crate) listed: Option<WallTime>,
    /// The time of the last completion in [`Progress`] that `runs` already includes.
    marked: Option<WallTime>,
    /// The time at which the job's schedule last changed, and the new *rule*, which is a period or a cron expression.
    pub(crate) introduced: Option<(WallTime, String)>,
    pub(crate) last_done: Option<Completion>,
    /// The recent runs, the latest first.
    pub(crate) runs: Vec<Run>,
    // The remaining fields describe the slot of the latest run.
    pub(crate) rule: Option<String>,
    pub(crate) time_zone: Option<String>,
    next_slot: Option<WallTime>,
    pub(crate) attempts: u32,
    pub(crate) max_attempts: Option<u32>,
    pub(crate) retry_after: Option<Duration>,
    /// Whether replicas start the job themselves.
    pub(crate) repeats: bool,
    /// Whether the process of the latest run checked for a pause. Earlier releases do not check, and some users lack
    /// the permission.
    pub(crate) obeys_pauses: bool,
    is_done: bool,
}

impl HistoryRecord {
    pub(crate) const KEY: &str = "runs";
    pub(crate) const MAX_RUNS: usize = 20;

    pub(crate) fn of(record: Option<Record>) -> Result<Self> {
        let mut history = Self::default();
        let Some(record) = record else { return Ok(history) };
        let text = String::from_utf8_lossy(&record.value);
        let mut lines = text.split('\n');
        if lines.next() != Some(FORMAT) {
            let text = "the record of its runs was written by a newer polylock or another program";
            return Err(Error::new(ErrorKind::ForeignData, text));
        }
        for (word, value) in lines.filter_map(|line| line.split_once(' ')) {
            match word {
                "since" => history.since = value.parse().ok(),
                "listed" => history.listed = value.parse().ok(),
                "marked" => history.marked = value.parse().ok(),
                "introduced" => history.introduced = parse_introduction(value),
                "rule" => history.rule = Some(value.into()),
                "zone" => history.time_zone = Some(value.into()),
                "retry" => history.retry_after = value.parse().ok().map(Duration::from_millis),
                "pauses" => history.obeys_pauses = value == "obeyed",
                "timer" => history.repeats = value == "own",
                "next" => history.next_slot = value.parse().ok(),
                "attempts" => history.attempts = value.parse().unwrap_or(0),
                "most" => history.max_attempts = value.parse().ok(),
                "state" => history.is_done = value == "done",
                "done" => history.last_done = parse_completion(value),
                "run" => history.runs.extend(parse_run(value)),
                _ => {}
            }
        }
        Ok(history)
    }

    /// Reads the history. Returns `None` if the record cannot be read, in which case the caller must not overwrite it.
    pub(crate) async fn read(guard: &Guard) -> Option<Self> {
        Some(Self::read_with_version(guard).await?.0)
    }

    /// Like [`read`](Self::read), but also returns the version of the record.
    pub(crate) async fn read_with_version(guard: &Guard) -> Option<(Self, RecordVersion)> {
        let parse = |record: Option<Record>| {
            let version = Record::version_of(record.as_ref());
            Ok((Self::of(record)?, version))
        };
        let history = guard.lock.read_record(Self::KEY).await.and_then(parse);
        history
            .inspect_err(|error| warn!(name = %guard.name(), %error, "could not read the job's history"))
            .ok()
    }

    /// Returns the value to store. If very long rules, labels and keys make it too large, the oldest runs are dropped.
    pub(crate) fn encode(&self) -> String {
        let mut text = self.to_string();
        if text.len() > Record::MAX_LEN {
            let end = text.as_bytes()[..=Record::MAX_LEN].iter().rposition(|byte| *byte == b'\n');
            text.truncate(end.unwrap_or(0));
        }
        text
    }

    /// Writes the history to the server. If that fails, logs the error and returns `false`.
    pub(crate) async fn write(&self, guard: &Guard) -> bool {
        let written = guard.write_record_of(Self::KEY, self.encode()).await;
        written.inspect_err(|error| warn!(%error, "could not write the job's history")).is_ok()
    }

    /// Returns `true` if the latest slot was completed or skipped, so that nothing is due before the next slot.
    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns when the slot after the latest one begins.
    pub(crate) fn next_slot(&self) -> Option<WallTime> {
        self.next_slot
    }

    /// Returns the period or cron expression of the latest attempt in `progress`, or `None` if that attempt came from a
    /// release of polylock that kept no history.
    fn rule_of(&self, progress: &Progress) -> Option<&str> {
        let (run, started) = (self.runs.first()?, progress.started.as_ref()?);
        self.rule.as_deref().filter(|_| run.slot == Some(started.slot.system_time()))
    }

    /// Returns when this slot's schedule took effect, or `None` if the job's latest schedule is different or unknown.
    pub(crate) fn rule_since(&self, slot: &Slot, progress: &Progress) -> Option<WallTime> {
        let (since, rule) = self.latest_rule(progress)?;
        let has_moved = matches!(slot.origin, Origin::Ticker { has_own_zone: true, .. })
            && self.time_zone.as_deref().is_some_and(|zone| Some(zone) != slot.time_zone.as_deref());
        (slot.rule.as_deref() == Some(rule) && !has_moved).then_some(since)
    }

    /// Returns the time at which a new schedule, first seen at `now`, takes effect. A time that is in both the old and
    /// the new schedule stays due.
    pub(crate) fn begins(&self, slot: &Slot, now: WallTime) -> WallTime {
        if self.next_slot == Some(slot.start) { slot.start.min(now) } else { now }
    }

    /// Returns an error if another machine uses a different time zone, unless the job has since been moved to this
    /// slot's zone on purpose.
    pub(crate) fn check_time_zone(&self, progress: &Progress, slot: &Slot, name: &Name) -> Result<()> {
        let is_edit = matches!(slot.origin, Origin::Ticker { has_own_zone: true, .. })
            && self.introduced.is_some()
            && self.time_zone.as_deref() == slot.time_zone.as_deref();
        if is_edit { Ok(()) } else { progress.check_time_zone(slot, name, self.rule_of(progress)) }
    }

    pub(crate) fn had_another_rule(&self, slot: &Slot, progress: &Progress) -> bool {
        self.latest_rule(progress).is_some() && self.rule_since(slot, progress).is_none()
    }

    fn latest_rule(&self, progress: &Progress) -> Option<(WallTime, &str)> {
        Some(match (&self.introduced, &progress.started) {
            (Some((since, rule)), _) => (*since, rule.as_str()),
            (None, Some(started)) => (started.slot, self.rule_of(progress)?),
            (None, None) => (self.since?, self.rule.as_deref()?),
        })
    }

    /// Returns the period or cron expression to show to users, or `None` if the job now runs once per key.
    pub(crate) fn present_rule(&self) -> Option<&str> {
        let introduced =
            self.introduced.as_ref().filter(|_| self.runs.first().is_none_or(|run| run.key.is_none()));
        introduced.map(|(_, rule)| rule.as_str()).or(self.rule.as_deref())
    }

    /// Records that this slot's schedule took effect at `since`.
    pub(crate) fn introduce(&mut self, slot: &Slot, since: WallTime) {
        self.introduced = slot.rule.as_deref().map(|rule| (since, rule.into()));
        self.note_settings(slot);
    }

    /// Notes that nothing is due before the end of this slot.
    pub(crate) fn pass_over(&mut self, slot: &Slot) {
        (self.next_slot, self.is_done) = (slot.end, true);
    }

    /// Notes that the unfinished latest slot now ends with this slot of a new schedule.
    pub(crate) fn keep_unfinished(&mut self, slot: &Slot) {
        self.next_slot = slot.end;
    }

    /// Records that the job is retired. A replica that brings back a repeating job finds no schedule, and therefore
    /// catches nothing up.
    pub(crate) fn retire(&mut self) {
        self.listed = None;
        if self.repeats {
            (self.since, self.introduced, self.rule) = (None, None, None);
            (self.next_slot, self.is_done) = (None, true);
        }
    }

    /// Returns the run with this attempt number for a slot that is not done, whose progress was written under `token`.
    ///
    /// Shortened keys can be equal, so only the token identifies a run. The runs of a copied job have no tokens, but
    /// a success certainly belongs to another key.
    pub(crate) fn find_attempt(&self, slot: &Slot, attempt: u32, token: u64) -> Option<&Run> {
        let key = slot.own_key().map(short_key);
        let mut alike = self.runs.iter().filter(|run| {
            run.slot == slot.start() && run.attempt == attempt && run.key.as_deref().map(short_key) == key
        });
        alike
            .clone()
            .find(|run| run.token == token)
            .or_else(|| alike.find(|run| run.outcome != Outcome::Done))
    }

    /// Clears the fencing tokens and the time at which the job was listed, because neither applies on another server.
    pub(crate) fn for_another_server(mut self) -> Self {
        self.runs.iter_mut().for_each(|run| run.token = 0);
        Self { listed: None, ..self }
    }

    /// Adds a completion that is in `progress` but missing from the history. Such a completion comes from an earlier
    /// release, or from a process that was killed between writing the two records.
    pub(crate) fn catch_up(&mut self, progress: &Progress) {
        let Some(completed) = progress.completed.as_ref().filter(|done| Some(done.at) != self.marked) else {
            return;
        };
        let (by, at, slot) =
            (completed.by.clone(), completed.at.system_time(), Some(completed.slot.system_time()));
        self.marked = Some(completed.at);
        let attempt = progress.started.as_ref().map_or(1, |started| started.attempts);
        match self.runs.first_mut() {
            // The job has run for a key since this completion, so do not add the completion as the latest run.
            Some(run) if run.key.is_some() && run.started > at => {
                self.last_done.get_or_insert(Completion { by, at });
                return;
            }
            Some(run) if run.outcome == Outcome::Running && run.by == by && run.slot >= slot => {
                (run.outcome, run.took) = (Outcome::Done, at.duration_since(run.started).ok());
            }
            _ => {
                let (by, outcome) = (by.clone(), Outcome::Done);
                self.push(Run { by, started: at, took: None, outcome, attempt, slot, key: None, token: 0 });
                self.next_slot = self.next_slot.filter(|next| *next > completed.slot);
            }
        }
        (self.last_done, self.is_done) = (Some(Completion { by, at }), true);
    }

    /// Like [`catch_up`](Self::catch_up), with the progress of this slot. Does nothing for a key.
    pub(crate) fn catch_up_for(&mut self, slot: &Slot, progress: &Progress) {
        if slot.end.is_some() {
            self.catch_up(progress);
        }
    }

    /// Adds a run that is starting. Call this before the attempt is counted in `progress`.
    pub(crate) fn start(&mut self, slot: &Slot, progress: &Progress, guard: &Guard, now: WallTime) {
        let (since, latest) = (self.rule_since(slot, progress), self.latest_rule(progress));
        // Keep the recorded schedule of a repeating job if this run is manual, or comes from an outdated replica during
        // a rollout.
        let is_aside =
            (slot.repeats() || slot.again) && self.repeats && self.next_slot.is_some_and(|next| next > now);
        if is_aside && (since.is_none() || slot.again) {
            self.introduced = latest.map(|(since, rule)| (since, rule.into()));
            self.rule = slot.rule.as_deref().map(Into::into);
        } else {
            if latest.is_some() && slot.end.is_some() && since.is_none_or(|since| since > slot.start) {
                self.introduce(slot, slot.start);
            }
            self.plan(slot, now);
        }
        self.attempts = progress.attempts(slot).saturating_add(1);
        self.is_done = progress.completion(&Slot { again: false, ..slot.clone() }).is_some();
        self.push(Run {
            by: guard.label().into(),
            started: now.system_time(),
            took: None,
            outcome: Outcome::Running,
            attempt: self.attempts,
            slot: slot.start(),
            key: slot.own_key().map(Into::into),
            token: guard.fencing_token().value(),
        });
    }

    /// Records the slot's schedule and retry settings, and that the job is next due when the slot ends.
    pub(crate) fn plan(&mut self, slot: &Slot, now: WallTime) {
        self.since = Some(self.since.map_or(now, |since| since.min(now)));
        self.rule = slot.rule.as_deref().map(Into::into);
        self.next_slot = slot.end;
        self.note_settings(slot);
    }

    fn note_settings(&mut self, slot: &Slot) {
        self.time_zone = slot.time_zone.as_deref().map(Into::into);
        (self.max_attempts, self.retry_after) = (slot.max_attempts, slot.retry_after);
        self.repeats = slot.repeats();
    }

    /// Records the outcome of the run with this token, which need not be the latest run.
    pub(crate) fn end(&mut self, token: FencingToken, outcome: Outcome, now: WallTime) {
        let Some(run) = self.runs.iter_mut().find(|run| run.token == token.value()) else { return };
        (run.outcome, run.took) =
            (outcome, Some(now.system_time().duration_since(run.started).unwrap_or_default()));
        if outcome == Outcome::Done {
            self.last_done = Some(Completion { by: run.by.clone(), at: now.system_time() });
        }
    }

    /// Records that the run with this token has completed the latest slot.
    pub(crate) fn complete(&mut self, token: FencingToken, now: WallTime) {
        self.end(token, Outcome::Done, now);
        self.is_done = true;
    }

    /// Records that the latest run continues without the lock. The run is stored as done, because readers report a
    /// running job without a lock as abandoned.
    pub(crate) fn detach(&mut self) {
        self.is_done = true;
        if let Some(run) = self.runs.first_mut() {
            run.outcome = Outcome::Done;
        }
    }

    /// Remembers the time of a completion in [`Progress`], so that `catch_up` does not add it as a separate run.
    pub(crate) fn marked(&mut self, slot: &Slot, at: WallTime) {
        if slot.end.is_some() {
            self.marked = Some(at);
        }
    }

    /// Updates the history after this slot's `Progress` record has been reset, and discards times that came from a
    /// clock that is ahead.
    pub(crate) fn reset(&mut self, slot: &Slot, now: WallTime) {
        let is_ahead = |at| at > now.system_time() + CLOCK_SKEW;
        self.last_done.take_if(|done| is_ahead(done.at));
        if let Some(run) = self.runs.first().filter(|run| run.key.as_deref() == slot.own_key()) {
            (self.attempts, self.is_done) = (0, false);
            self.next_slot = self.next_slot.filter(|_| !is_ahead(run.started));
        }
    }

    fn push(&mut self, run: Run) {
        if let Some(key) = self.runs.first_mut().and_then(|run| run.key.as_mut()) {
            *key = short_key(key);
        }
        self.runs.insert(0, run);
        self.runs.truncate(Self::MAX_RUNS);
    }
}

fn short_key(key: &str) -> String {
    if key.len() <= SHORT_KEY {
        return key.into();
    }
    format!("{}…", super::truncated(key, SHORT_KEY - '…'.len_utf8()))
}

fn parse_introduction(text: &str) -> Option<(WallTime, String)> {
    let (at, rule) = text.split_once(' ')?;
    Some((at.parse().ok()?, rule.into()))
}

fn parse_completion(text: &str) -> Option<Completion> {
    let (at, by) = text.split_once(' ')?;
    Some(Completion { by: by.into(), at: at.parse::<WallTime>().ok()?.system_time() })
}

/// Parses `STARTED TOOK OUTCOME ATTEMPT TOKEN LABEL SLOT`, with `=KEY` in the place of a slot.
fn parse_run(text: &str) -> Option<Run> {
    let words: Vec<_> = text.splitn(7, ' ').collect();
    let [started, took, outcome, attempt, token, by, slot] = words[..] else { return None };
    Some(Run {
        by: by.into(),
        started: started.parse::<WallTime>().ok()?.system_time(),
        took: took.parse().ok().map(Duration::from_millis),
        outcome: Outcome::decode(outcome),
        attempt: attempt.parse().ok()?,
        slot: slot.parse().ok().map(WallTime::system_time),
        key: slot.strip_prefix('=').map(Into::into),
        token: token.parse().ok()?,
    })
}

impl fmt::Display for HistoryRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT}\nstate {}", if self.is_done { "done" } else { "due" })?;
        for (word, number) in [
            ("since", self.since.map(WallTime::as_millis)),
            ("listed", self.listed.map(WallTime::as_millis)),
            ("marked", self.marked.map(WallTime::as_millis)),
            ("next", self.next_slot.map(WallTime::as_millis)),
            ("attempts", Some(self.attempts.into())),
            ("most", self.max_attempts.map(Into::into)),
            ("retry", self.retry_after.map(millis)),
        ] {
            number.map_or(Ok(()), |number| write!(f, "\n{word} {number}"))?;
        }
        let timer = self.repeats.then_some("own");
        for (word, text) in [
            ("rule", self.rule.as_deref()),
            ("zone", self.time_zone.as_deref()),
            ("timer", timer),
            ("pauses", self.obeys_pauses.then_some("obeyed")),
        ] {
            text.map_or(Ok(()), |text| write!(f, "\n{word} {text}"))?;
        }
        if let Some((at, rule)) = &self.introduced {
            write!(f, "\nintroduced {at} {rule}")?;
        }
        if let Some(Completion { by, at }) = &self.last_done {
            write!(f, "\ndone {} {by}", WallTime::from(*at))?;
        }
        for Run { by, started, took, outcome, attempt, slot, key, token } in &self.runs {
            let took = took.map_or_else(|| "-".into(), |took| millis(took).to_string());
            write!(
                f,
                "\nrun {} {took} {} {attempt} {token} {by} ",
                WallTime::from(*started),
                outcome.encode()
            )?;
            match key {
                Some(key) => write!(f, "={key}")?,
                None => write!(f, "{}", slot.map_or(WallTime::EPOCH, WallTime::from))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipes::jobs::admin::history::History;

    fn parse(text: &str) -> Result<HistoryRecord> {
        HistoryRecord::of(Some(Record::new(text, RecordVersion::NONE, false)))
    }

    #[test]
    fn the_longest_history_fits_into_a_record() {
        let latest = WallTime::from_millis(9_999_999_999_999);
        let (at, by) = (Some(latest), "x".repeat(64));
        let mut history = HistoryRecord {
            since: at,
            listed: at,
            marked: at,
            introduced: at.map(|at| (at, "1".repeat(Slot::MAX_KEY_LEN))),
            last_done: Some(Completion { by: by.clone(), at: latest.system_time() }),
            runs: Vec::new(),
            rule: Some("1".repeat(Slot::MAX_KEY_LEN)),
            time_zone: Some("America/Argentina/ComodRivadavia".into()),
            retry_after: Some(latest.since(WallTime::EPOCH)),
            repeats: true,
            obeys_pauses: true,
            next_slot: at,
            attempts: u32::MAX,
            max_attempts: Some(u32::MAX),
            is_done: true,
        };
        for _ in 0..30 {
            history.push(Run {
                by: by.clone(),
                started: latest.system_time(),
                took: Some(Record::LIFETIME),
                outcome: Outcome::Interrupted,
                attempt: 999_999,
                slot: None,
                key: Some("ä b".repeat(62)),
                token: u64::MAX,
            });
        }
        let text = history.encode();
        assert!(text.len() <= Record::MAX_LEN, "{}", text.len());
        assert_eq!(history.runs.len(), History::MAX_RUNS);
        let short_rule = HistoryRecord { introduced: None, rule: Some("@daily".into()), ..history.clone() };
        assert_eq!(parse(&short_rule.encode()).unwrap(), short_rule);
        for length in 1..=Slot::MAX_KEY_LEN {
            let other =
                HistoryRecord { introduced: None, time_zone: Some("x".repeat(length)), ..history.clone() };
            let (text, whole) = (other.encode(), other.to_string());
            assert!(text.len() <= Record::MAX_LEN && text.lines().zip(whole.lines()).all(|(a, b)| a == b));
        }
        history.runs.truncate(History::MAX_RUNS - 2);
        assert_eq!(parse(&text).unwrap(), history);
    }

    #[test]
    fn unknown_lines_are_skipped_and_unknown_formats_refused() {
        let history = parse("polylock-runs 1\nlater 7\nrun 5 - paused 1 9 a:1 0\nrun x").unwrap();
        assert_eq!(history.runs.iter().map(|run| run.outcome).collect::<Vec<_>>(), [Outcome::Failed(None)]);
        assert_eq!(parse("polylock-runs 2\n").unwrap_err().kind(), ErrorKind::ForeignData);
    }

    #[test]
    fn a_completion_that_only_the_mark_knows_is_added_once() {
        let mut history = parse("polylock-runs 1\nrun 1500 - running 1 9 a:1 1000").unwrap();
        let mut progress = Progress::default();
        for (start, by) in [(1000, "a:1"), (2000, "old:2")] {
            let [start, done, end] = [start, start + 700, start + 1000].map(WallTime::from_millis);
            progress.complete(&Slot::of_times(start, end), by, done);
            history.catch_up(&progress);
            history.catch_up(&progress);
        }
        let runs: Vec<_> = history.runs.iter().map(|run| (&*run.by, run.outcome, run.took)).collect();
        assert_eq!(
            runs,
            [("old:2", Outcome::Done, None), ("a:1", Outcome::Done, Some(Duration::from_millis(200)))]
        );
    }

    #[test]
    fn a_completion_by_a_release_without_a_history_is_not_taken_for_another_run() {
        let [start, done, end] = [2000, 2700, 3000].map(WallTime::from_millis);
        let mut progress = Progress::default();
        progress.complete(&Slot::of_times(start, end), "old:2", done);
        for (lines, is_added, next_slot) in [
            ("next 3000\nrun 2100 - running 1 9 a:1 2000", true, Some(end)),
            ("next 3000\nrun 2800 50 failed 1 9 old:2 2000", true, Some(end)),
            ("next 2000\nrun 1100 - running 1 9 old:2 1000", true, None),
            ("next 1000\nrun 100 50 done 1 9 a:1 0", true, None),
            ("run 2600 50 failed 1 9 a:1 =v1", true, None),
            ("run 2800 50 failed 1 9 a:1 =v1", false, None),
        ] {
            let mut history = parse(&format!("{FORMAT}\n{lines}")).unwrap();
            let earlier = history.runs.clone();
            history.catch_up(&progress);
            assert_eq!(history.runs[usize::from(is_added)..], earlier, "{lines}");
            assert_eq!((history.is_done, history.next_slot), (is_added, next_slot), "{lines}");
            assert_eq!(history.last_done, progress.last_completion());
        }
    }
}
