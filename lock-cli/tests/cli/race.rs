//! The race with which `polylock check` tests exclusion.

use std::time::Duration;

use lock_conformance::{Distance, Server, servers};
use rustix::process::Signal;

use crate::{
    check::{check, steps, with_long_timeouts},
    support::{Process, TestDir, polylock, text, until},
};

/// Returns the status of the locks that are held or waited for.
fn held(url: &str) -> String {
    let output = polylock().args(["status", "--url", &with_long_timeouts(url)]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout).into()
}

#[test]
fn the_report_says_what_was_tested_and_what_remains() {
    let dir = TestDir::new();
    let (_, report) = check(&dir.url());
    for count in ["clients", "used_rounds", "fresh_rounds", "tokens", "records"] {
        assert!(report["race"][count].as_u64() > Some(0), "{count}: {report:#}");
    }
    let output = polylock().args(["check", &with_long_timeouts(&dir.url())]).output().unwrap();
    for part in ["2 for fresh names", "cannot prove that there is none", "their state files for an hour"] {
        assert!(text(&output.stdout).contains(part), "{part}: {output:?}");
    }
    assert_eq!(held(&dir.url()), "");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_quorum_passes_although_a_round_can_have_no_winner() {
    let quorum = servers::RedisQuorum::start(3, &["--appendonly", "yes", "--appendfsync", "always"]).unwrap();
    let (code, report) = check(&format!("{}?max_lease=2m", quorum.url(None)));
    assert!(code == 0 && steps(&report, "ok").ends_with(&["exclusion", "hand-over"]), "{report:#}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_slow_server_passes_with_fewer_rounds() {
    let redis = servers::Redis::start(&[]).unwrap();
    let distance = Distance::to(redis.wire().unwrap(), Duration::from_millis(200)).unwrap();
    let (code, report) = check(&redis.url(Some(distance.address())));
    assert!(code == 0 && matches!(report["race"]["used_rounds"].as_u64(), Some(2..10)), "{report:#}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn an_interrupted_check_releases_its_locks() {
    let redis = servers::Redis::start(&[]).unwrap();
    let distance = Distance::to(redis.wire().unwrap(), Duration::from_millis(300)).unwrap();
    let mut check =
        Process::start(polylock().args(["check", &with_long_timeouts(&redis.url(Some(distance.address())))]));
    until("the race has a winner", || {
        redis.command(&["EXISTS", "polylock:{polylock-check/0-race}"]).unwrap().contains('1')
    });
    check.signal(Signal::INT);
    assert_eq!(check.code(), Some(130));
    assert_eq!(held(&redis.url(None)), "");
}

#[cfg(feature = "s3")]
mod full {
    mod s3 {
        use lock_conformance::{Server, servers::Minio};

        use crate::{check::check, race::held, seaweedfs::SeaweedFs};

        /// Version 4.09 checks the condition of a write and stores the object in two separate steps.
        #[test]
        #[ignore = "slow: run `cargo xtask test --full`"]
        fn seaweedfs_fails_every_time() {
            let server = SeaweedFs::start();
            for _ in 0..10 {
                let (code, report) = check(&server.url);
                let reason = report["steps"][8]["reason"].as_str().unwrap_or_default();
                assert!(code == 1 && reason.contains("at the same time"), "{report:#}");
                assert_eq!(held(&server.url), "");
            }
        }

        #[test]
        #[ignore = "slow: run `cargo xtask test --full`"]
        fn minio_passes_every_time() {
            let server = Minio::start().unwrap();
            for _ in 0..10 {
                let (code, report) = check(&server.url(None));
                assert!(code == 0 && report["race"]["fresh_rounds"] == 2, "{report:#}");
            }
        }
    }
}
