//! The stored text of a job's history.
//!
//! After `polylock-runs 1`, each line begins with a keyword. Readers skip lines that they do not know.

use std::{fmt, time::Duration};

use super::{Completion, HistoryRecord, Run};
use crate::{
    Error, ErrorKind, Result,
    outcome::Outcome,
    recipes::jobs::time::wall_time::{WallTime, millis},
    state::Record,
};

pub(super) const FORMAT: &str = "polylock-runs 1";

impl HistoryRecord {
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

    /// Returns the value to store. If very long rules, labels and keys make it too large, the oldest runs are dropped.
    pub(crate) fn encode(&self) -> String {
        let mut text = self.to_string();
        if text.len() > Record::MAX_LEN {
            let end = text.as_bytes()[..=Record::MAX_LEN].iter().rposition(|byte| *byte == b'\n');
            text.truncate(end.unwrap_or(0));
        }
        text
    }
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
