use super::{text::FORMAT, *};
use crate::{ErrorKind, recipes::jobs::admin::history::History};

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
