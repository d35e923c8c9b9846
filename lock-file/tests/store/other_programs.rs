//! Other programs that use a state file as their own lock file, and files that come from a backup.

use std::{fs, process::Command, time::SystemTime};

use lock_conformance::support::until;
use lock_core::{
    ErrorKind, FencingToken,
    backend::{Backend, Renewal, Shares},
};

use crate::support::*;

const EMPTY: &str = "exec 9>x.lock";
const WRITE_PID: &str = "echo $$ >x.lock";

/// Runs a script in the lock directory. File times are coarse, so the clock must tick before and after it.
async fn run_script(locks: &Locks, script: &str) {
    next_tick().await;
    assert!(Command::new("sh").args(["-c", script]).current_dir(locks.path()).status().unwrap().success());
    next_tick().await;
}

async fn next_tick() {
    let start = SystemTime::now();
    let file_time = || tempfile::tempfile().unwrap().metadata().unwrap().modified().unwrap();
    until("file times advance", || file_time() > start).await;
}

#[tokio::test]
async fn an_emptied_state_file_is_refused_until_its_possible_holders_have_ended() {
    for shares in [Shares::ALL, Shares::ONE] {
        let locks = Locks::new();
        let mut holder = Holder::sharing(&locks, shares);
        run_script(&locks, EMPTY).await;
        let (backend, second) = (locks.connect().await, claim("x", LONG));
        for error in [
            backend.acquire(&second).await.unwrap_err(),
            backend.raise_token(&second.name, FencingToken::new(7)).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::ForeignData, "{error}");
            assert!(error.to_string().contains("x.lock was emptied by another program"), "{error}");
        }
        assert_eq!(backend.renew(&holder.claim).await.unwrap(), Renewal::Lost);

        holder.kill();
        assert!(held(&backend, &second).await.token.value() > holder.token);
    }
}

#[tokio::test]
async fn tokens_keep_growing_when_a_refused_state_file_is_removed() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let mut last = held(&backend, &claim("x", LONG)).await.token;
    for script in [WRITE_PID, EMPTY, "echo $$ >>x.lock", "echo $$ 1<>x.lock"] {
        run_script(&locks, script).await;
        let error = backend.acquire(&claim("x", LONG)).await.unwrap_err();
        fs::remove_file(locks.state_file("x")).unwrap();
        let token = held(&backend, &claim("x", LONG)).await.token;
        assert!(token > last, "{script}: {token} after {last}");
        assert!(error.to_string().contains("remove the file"), "{script}: {error}");
        last = token;
    }
}

/// Every version of polylock first creates an empty file, and then fills it with zeros.
#[tokio::test]
async fn a_file_whose_creator_crashed_is_a_new_lock() {
    for written in [0, 4096, 3 * 4096] {
        let locks = Locks::new();
        let backend = locks.connect().await;
        fs::write(locks.state_file("x"), vec![0; written]).unwrap();
        held(&backend, &claim("x", LONG)).await;
    }
}

#[tokio::test]
async fn check_names_a_file_that_another_program_uses() {
    for (script, is_reported) in [("true", false), (EMPTY, true), (WRITE_PID, true)] {
        let locks = Locks::new();
        let backend = locks.connect().await;
        held(&backend, &claim("x", LONG)).await;
        run_script(&locks, script).await;
        let findings = backend.server_info().await.unwrap().findings;
        let is_named = findings.iter().any(|finding| finding.problem.contains("x.lock"));
        assert_eq!(is_named, is_reported, "{script}: {findings:?}");
    }
}

#[tokio::test]
async fn a_holder_replaces_a_restored_record_that_is_ahead_of_the_tokens() {
    let (old, new, name) = (Locks::new(), Locks::new(), claim("x", LONG).name);
    let (source, backend) = (old.connect().await, new.connect().await);
    source.raise_token(&name, FencingToken::new(ahead_of_the_clock())).await.unwrap();
    let restored = write_record(&source, "x", "restored").await;
    fs::copy(old.record_file("x"), new.record_file("x")).unwrap();
    assert!(write_record(&backend, "x", "new").await < restored);
    assert_eq!(backend.read_record(&name, "").await.unwrap().unwrap().value, b"new");
}
