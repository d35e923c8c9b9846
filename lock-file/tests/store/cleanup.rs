//! The state files of unused names are removed, and their tokens keep growing.

use std::{
    env,
    fs::{self, File},
    io::Read,
    os::unix::fs::MetadataExt,
    path::Path,
    process::Stdio,
    time::{Duration, SystemTime},
};

use lock_core::{
    ErrorKind, FencingToken, Name,
    backend::{Backend, Release, Shares},
    state::Record,
};
use tokio::time::{sleep, timeout};

use crate::support::*;

/// Makes a file look unused for a long time.
fn make_old(path: &Path) {
    if let Ok(file) = File::open(path) {
        let _ = file.set_modified(SystemTime::now() - Duration::from_secs(100_000));
    }
}

fn is_new(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|found| found.modified());
    modified.is_ok_and(|modified| modified.elapsed().unwrap_or_default() < Duration::from_secs(1000))
}

/// Makes a new backend do a cleanup.
async fn clean_up(locks: &Path) {
    let floor = locks.join(".floor");
    make_old(&floor);
    let wait = async {
        while !is_new(&floor) {
            // Keep connecting new backends, because a backend skips its cleanup while an earlier cleanup is still
            // running.
            let _backend = connect(locks).await;
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, wait).await.unwrap();
}

#[tokio::test]
async fn unused_state_files_are_removed_and_tokens_keep_growing() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    clean_up(&locks.path()).await;
    let floor = ahead_of_the_clock();
    backend.raise_token(&Name::new("unused").unwrap(), FencingToken::new(floor)).await.unwrap();
    for token in floor + 1..=floor + 3 {
        let claim = claim("unused", LONG);
        assert_eq!(held(&backend, &claim).await.token.value(), token);
        assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
    }
    let (recent, kept) = (claim("recent", LONG), claim("held", LONG));
    held(&backend, &recent).await;
    backend.release(&recent).await.unwrap();
    held(&backend, &kept).await;
    fs::write(locks.state_file("foreign"), "precious").unwrap();
    fs::write(locks.state_file("empty"), "").unwrap();
    for name in ["unused", "held", "foreign", "empty"] {
        make_old(&locks.state_file(name));
    }

    clean_up(&locks.path()).await;
    for (name, is_left) in
        [("unused", false), ("empty", false), ("recent", true), ("held", true), ("foreign", true)]
    {
        assert_eq!(locks.state_file(name).exists(), is_left, "{name}");
    }
    busy(&locks.connect().await, &claim("held", LONG)).await;
    for name in ["unused", "new"] {
        assert_eq!(held(&backend, &claim(name, LONG)).await.token.value(), floor + 4, "{name}");
    }
}

#[tokio::test]
async fn tokens_keep_growing_after_the_directory_was_emptied() {
    let locks = Locks::new();
    let before = held(&locks.connect().await, &claim("x", LONG)).await.token;
    assert!(held(&Locks::new().connect().await, &claim("x", LONG)).await.token > before);
}

#[tokio::test]
async fn a_raised_token_counts_for_new_names_and_outlasts_the_state_file() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let next_token = async |name| {
        let claim = claim(name, LONG);
        let token = held(&backend, &claim).await.token.value();
        backend.release(&claim).await.unwrap();
        token
    };
    let name = Name::new("raised").unwrap();
    let first = next_token("raised").await;
    let floor = ahead_of_the_clock();
    backend.raise_token(&name, FencingToken::new(floor)).await.unwrap();
    // Raising the token must not overwrite the last grant, which a power failure during the write could then damage.
    let text = fs::read_to_string(locks.state_file("raised")).unwrap();
    assert!([first, floor + 1].iter().all(|token| text.contains(&format!(r#""token":{token},"#))), "{text}");
    assert_eq!(next_token("new").await, floor + 1);

    make_old(&locks.state_file("raised"));
    clean_up(&locks.path()).await;
    assert!(!locks.state_file("raised").exists());
    assert_eq!(next_token("raised").await, floor + 2);
}

#[tokio::test]
async fn only_the_claims_files_of_free_locks_are_removed() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    clean_up(&locks.path()).await;
    for name in ["held", "left"] {
        held(&backend, &part(name, Shares::ONE)).await;
    }
    locks.pretend_reboot("left");
    fs::write(locks.claims_file("foreign"), "precious").unwrap();
    let expected = [("held", true), ("left", false), ("foreign", true)];
    expected.iter().for_each(|(name, _)| make_old(&locks.claims_file(name)));

    clean_up(&locks.path()).await;
    assert_eq!(expected.map(|(name, _)| (name, locks.claims_file(name).exists())), expected);
}

#[tokio::test]
async fn only_records_that_were_not_written_for_their_lifetime_are_removed() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    clean_up(&locks.path()).await;
    let mut versions = Vec::new();
    for name in ["old", "foreign", "kept", "future"] {
        versions.push(write_record(&backend, name, name).await);
        make_old(&locks.state_file(name));
    }
    fs::write(locks.record_file("foreign"), "precious").unwrap();
    let interrupted = locks.path().join(".0123456789abcdef0123456789abcdef.new");
    fs::write(&interrupted, "polyl").unwrap();
    make_old(&interrupted);
    let now = SystemTime::now();
    for (name, modified) in [
        ("old", now - Record::LIFETIME - LONG),
        ("foreign", now - Record::LIFETIME - LONG),
        ("kept", now - Record::LIFETIME + LONG),
        ("future", now + Record::LIFETIME * 2),
    ] {
        File::open(locks.record_file(name)).unwrap().set_modified(modified).unwrap();
    }

    clean_up(&locks.path()).await;
    for (name, is_left) in [("old", false), ("foreign", true), ("kept", true), ("future", true)] {
        assert_eq!(locks.record_file(name).exists(), is_left, "{name}");
        assert!(name == "old" || !locks.state_file(name).exists(), "{name}");
    }
    assert!(!interrupted.exists());
    // The versions keep growing, as the tokens do.
    assert!(write_record(&backend, "kept", "again").await > versions[2]);
    assert_eq!(backend.read_record(&Name::new("kept").unwrap(), "").await.unwrap().unwrap().value, b"again");
}

#[tokio::test]
async fn new_names_get_no_tokens_while_the_floor_is_damaged() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    clean_up(&locks.path()).await;
    let (known, new) = (claim("known", LONG), claim("new", LONG));
    let first = held(&backend, &known).await.token.value();
    fs::write(locks.path().join(".floor"), "polylock 3").unwrap();
    let error = backend.acquire(&new).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData);
    assert!(error.to_string().contains(".floor"), "{error}");
    backend.release(&known).await.unwrap();
    assert_eq!(held(&backend, &claim("known", LONG)).await.token.value(), first + 1);
}

#[tokio::test]
#[ignore = "not a test, but the other process of the next test"]
async fn child_that_cleans_up() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let (path, state_file) = (Path::new(&path), Path::new(&path).join("x.lock"));
    std::thread::spawn(move || {
        // Block until the parent test ends and closes our standard input.
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    std::thread::spawn(move || {
        loop {
            make_old(&state_file);
            std::thread::sleep(Duration::from_micros(200));
        }
    });
    loop {
        clean_up(path).await;
    }
}

#[tokio::test]
async fn tokens_keep_growing_while_another_process_removes_the_state_file() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let mut child = program("cleanup::child_that_cleans_up", &locks).stdin(Stdio::piped()).spawn().unwrap();
    let mut newest = 0;
    for round in 0..40 {
        let claim = claim("x", LONG);
        let token = acquire(&backend, &claim).await.token.value();
        assert!(token > newest, "{token} after {newest}");
        newest = token;
        let file = File::open(locks.state_file("x")).unwrap();
        assert_eq!(until_unlocked(|| backend.release(&claim)).await, Release::Removed);
        // The next grant comes at any moment of a cleanup, and in every fourth round after the file was removed.
        sleep(Duration::from_millis(round % 4)).await;
        let removed = async {
            while round % 4 == 3 && file.metadata().unwrap().nlink() > 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(LONG, removed).await.unwrap();
    }
    child.wait().unwrap();
}
