//! A nested run never waits for a lock that an outer run holds.

use std::fs;

use crate::support::{Process, Redis, TestDir, polylock, run_at, text, until};

const POLYLOCK: &str = env!("CARGO_BIN_EXE_polylock");

/// Returns the arguments for a chain of runs, in which each run is the COMMAND of the previous run.
fn nested<'a>(runs: &[&'a str]) -> Vec<&'a str> {
    let each = runs.iter().flat_map(|run| [POLYLOCK, "run"].into_iter().chain(run.split(' ')).chain(["--"]));
    each.skip(2).chain(["true"]).collect()
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn runs_of_any_depth_and_kind_succeed_or_fail_at_once() {
    let (redis, dir) = (Redis::start(), TestDir::new());
    for (runs, code) in [
        (&["n", "n"][..], 64),
        (&["n", "other"], 0),
        (&["n", "other", "n --wait=1h"], 64),
        (&["n", "n --no-wait"], 75),
        (&["n", "n --shared"], 64),
        (&["n --shared", "other", "n"], 64),
        (&["n --shared", "n --shared", "n --shared"], 0),
        (&["n --at-most 2", "n --at-most 2"], 0),
        (&["n --at-most 2", "n --at-most 2", "n --at-most 2"], 64),
        (&["n", "n --once-per 1h --repeat"], 64),
        (&["n --once v1", "n --once v2"], 64),
    ] {
        let mut run = Process::start(&mut run_at(&redis.url(), &dir.path(""), &nested(runs)));
        assert_eq!(run.code(), Some(code), "{runs:?}: {}", run.errors());
        if code == 64 {
            run.says("wait for ever");
        }
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_reader_does_not_wait_behind_a_writer_that_waits_for_its_ancestor() {
    let (redis, dir) = (Redis::start(), TestDir::new());
    let start = |arguments: &[&str]| Process::start(&mut run_at(&redis.url(), &dir.path(""), arguments));
    let script = "touch held; while ! [ -e queued ]; do sleep 0.01; done; \"$0\" run n --shared -- true";
    let mut reader = start(&["n", "--shared", "--", "sh", "-c", script, POLYLOCK]);
    until("the reader holds the lock", || dir.path("held").exists());
    let mut writer = start(&["n", "--", "true"]);
    until("the writer waits", || {
        text(&polylock().args(["status", "n", "--url", &redis.url()]).output().unwrap().stdout)
            .contains("waiting")
    });
    fs::write(dir.path("queued"), "").unwrap();
    assert_eq!((reader.code(), writer.code()), (Some(64), Some(0)), "{}", reader.errors());
}

/// memcached does not say who holds a lock.
#[cfg(feature = "memcached")]
mod memcached {
    use lock_conformance::{Server, servers::Memcached};

    use super::*;

    #[test]
    #[ignore = "needs a server: run `cargo xtask test`"]
    fn a_run_inside_its_own_lock_fails() {
        let (server, dir) = (Memcached::start().unwrap(), TestDir::new());
        let mut run =
            Process::start(&mut run_at(&server.url(None), &dir.path(""), &nested(&["n", "other", "n"])));
        assert_eq!(run.code(), Some(64), "{}", run.errors());
    }
}
