//! `--repeat`: replicas that start COMMAND themselves.

use std::collections::BTreeMap;

use rustix::process::Signal;

use crate::{
    jobs::runs,
    support::{Process, Redis, TestDir, run_at, until},
};

fn replica(url: &str, dir: &TestDir, label: &str, flags: &[&str], script: &str) -> Process {
    let words =
        [&["report", "--repeat", "--label", label], flags, &["--", "sh", "-c", script, label]].concat();
    Process::start(&mut run_at(url, &dir.path(""), &words))
}

/// Returns the lines of the file `log`, grouped by the slot that each line begins with.
fn by_slot(dir: &TestDir) -> BTreeMap<i64, Vec<String>> {
    let mut slots = BTreeMap::<_, Vec<_>>::new();
    for (slot, rest) in dir.read("log").lines().filter_map(|line| line.split_once(' ')) {
        slots.entry(slot.parse::<jiff::Timestamp>().unwrap().as_second()).or_default().push(rest.to_owned());
    }
    slots
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn replicas_go_on_after_a_failure_and_end_with_term() {
    let (redis, dir) = (Redis::start(), TestDir::new());
    let script = "mkdir failed 2> /dev/null && exit 3
        [ -e hang ] && touch hangs && exec sleep 600
        echo $POLYLOCK_SLOT $0 >> log";
    let mut replicas =
        ["a", "b"].map(|label| replica(&redis.url(), &dir, label, &["--schedule", "* * * * * *"], script));
    until("three times have passed", || by_slot(&dir).len() >= 3);
    until("the failure is told", || {
        replicas.iter().any(|replica| replica.errors().contains("exited with 3"))
    });
    std::fs::write(dir.path("hang"), "").unwrap();
    until("COMMAND runs", || dir.path("hangs").exists());
    // Wait for the second replica too, so that both have installed their signal handlers before TERM is sent.
    until("the other replica waits", || {
        let status = crate::support::polylock().args(["status", "report", "--url", &redis.url()]).output();
        crate::support::text(&status.unwrap().stdout).contains("waiting")
    });
    replicas.iter().for_each(|replica| replica.signal(Signal::TERM));
    assert_eq!(replicas.each_mut().map(Process::code), [Some(0); 2]);
    assert!(by_slot(&dir).values().all(|by| by.len() == 1), "{}", dir.read("log"));
    assert!(runs(&redis.url(), "report").iter().any(|run| run["result"] == "interrupted"));
}

#[cfg(feature = "postgres")]
mod full {
    use std::{
        hash::{BuildHasher, RandomState},
        thread,
        time::{Duration, Instant},
    };

    use lock_conformance::{Server, servers::Postgres};
    use serde_json::Value;

    use super::*;

    const SLOTS: usize = 60;
    const SECONDS: i64 = 3;

    mod redis {
        #[test]
        #[ignore = "slow: run `cargo xtask test --full`"]
        fn three_replicas_miss_no_time_although_they_are_killed() {
            super::kill_replicas(&super::Redis::start().url());
        }
    }

    mod postgres {
        use super::{Postgres, Server};

        #[test]
        #[ignore = "slow: run `cargo xtask test --full`"]
        fn three_replicas_miss_no_time_although_they_are_killed() {
            super::kill_replicas(&Postgres::start(&[]).unwrap().url(None));
        }
    }

    fn random(below: u64) -> u64 {
        RandomState::new().hash_one(0) % below
    }

    /// Kills one replica in each slot, usually the replica that is running the job.
    fn kill_replicas(url: &str) {
        let dir = TestDir::new();
        let script = "echo $POLYLOCK_SLOT began $0 >> log; sleep 0.1; echo $POLYLOCK_SLOT worked $0 >> log";
        let schedule = format!("*/{SECONDS} * * * * *");
        let mut number = 0;
        let mut start = || {
            number += 1;
            let label = format!("r{number}");
            (replica(url, &dir, &label, &["--schedule", &schedule, "--ttl=1s"], script), label)
        };
        let mut replicas = [start(), start(), start()];
        // All runs that `polylock jobs` has shown, by slot and attempt.
        let mut shown = BTreeMap::<(i64, i64), Value>::new();
        let mut look = || {
            let key = |run: &Value| (run["slot"].as_i64().unwrap(), run["attempt"].as_i64().unwrap());
            let runs = runs(url, "report");
            shown.extend(runs.iter().map(|run| (key(run), run.clone())));
            runs.iter().filter(|run| run["result"] == "done").map(|run| key(run).0).max()
        };
        let (mut killed, mut last, began) = (Vec::new(), 0, Instant::now());
        for _ in 0..SLOTS {
            until("the next slot begins", || by_slot(&dir).keys().last().is_some_and(|slot| *slot > last));
            let (slot, lines) = by_slot(&dir).pop_last().unwrap();
            thread::sleep(Duration::from_millis(random(150)));
            let working = replicas.iter().position(|(_, label)| lines[0] == format!("began {label}"));
            let victim = working.filter(|_| random(3) > 0).unwrap_or_else(|| random(3) as usize);
            replicas[victim].0.signal(Signal::KILL);
            killed.push((slot, std::mem::replace(&mut replicas[victim], start()).1));
            until("the slot is done", || {
                thread::sleep(Duration::from_millis(200));
                look() >= Some(slot)
            });
            last = slot;
        }
        drop(replicas);

        let (log, mut taken_over, mut twice) = (by_slot(&dir), 0, 0);
        for slot in (*log.keys().next().unwrap()..=last).step_by(SECONDS as usize) {
            let lines = log.get(&slot).unwrap_or_else(|| panic!("{slot} was missed: {log:?}\n{shown:?}"));
            let runs: Vec<_> = shown.range((slot, 0)..(slot + 1, 0)).map(|(_, run)| run).collect();
            let by = |run: &Value| run["by"].as_str().unwrap().to_owned();
            let context = format!("{slot}: {lines:?} {runs:?} {killed:?}");
            let (done, earlier) = runs.split_last().expect(&context);
            assert!(done["result"] == "done" && lines.contains(&format!("worked {}", by(done))), "{context}");
            for run in earlier {
                assert!(run["result"] == "abandoned" && killed.contains(&(slot, by(run))), "{context}");
            }
            let starts: Vec<_> = lines.iter().filter_map(|line| line.strip_prefix("began ")).collect();
            assert_eq!(starts, runs.iter().map(|run| by(run)).collect::<Vec<_>>(), "{context}");
            taken_over += earlier.len();
            twice += lines.len() - starts.len() - 1;
        }
        assert_ne!(taken_over, 0);
        eprintln!(
            "{SLOTS} slots and kills in {:.0?}: none missed, {taken_over} taken over, {twice} of them after the work",
            began.elapsed()
        );
    }
}
