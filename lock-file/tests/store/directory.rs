//! The lock directory: its permissions, and files that polylock did not write.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
    process::Command,
    time::Duration,
};

use lock_core::{
    Error, ErrorKind, Name,
    backend::{Backend, Release, Renewal, Url},
    guarantees::{Fault, Promise},
};
use lock_file::{DRIVER, FileBackend, FileOptions};

use crate::support::*;

async fn refused(path: impl Into<std::path::PathBuf>) -> Error {
    FileBackend::connect(FileOptions::new(path)).await.unwrap_err()
}

fn make(directory: &Path, mode: u32) {
    fs::create_dir_all(directory).unwrap();
    fs::set_permissions(directory, fs::Permissions::from_mode(mode)).unwrap();
}

/// Runs the command that an error advises.
fn follow(error: &Error) {
    let text = error.to_string();
    let command = text.split('`').nth(1).unwrap();
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success(), "{text}");
}

#[tokio::test]
async fn all_files_are_created_for_this_user_only() {
    let locks = Locks::new();
    let deep = locks.path().join("a/b");
    let backend = connect(&deep).await;
    held(&backend, &claim("x", LONG)).await;
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    for directory in [&locks.path(), &deep, &deep.join(".alive")] {
        assert_eq!(mode(directory), 0o700, "{directory:?}");
    }
    assert_eq!(mode(&deep.join("x.lock")), 0o600);
}

#[tokio::test]
async fn a_directory_that_others_can_change_is_refused() {
    let locks = Locks::new();
    fs::create_dir(locks.path()).unwrap();
    for mode in [0o777, 0o1777, 0o703] {
        fs::set_permissions(locks.path(), fs::Permissions::from_mode(mode)).unwrap();
        let error = refused(locks.path()).await;
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains("chmod go-w"), "{error}");
    }
    fs::set_permissions(locks.path(), fs::Permissions::from_mode(0o755)).unwrap();
    locks.connect().await;
}

#[tokio::test]
async fn a_link_a_file_and_a_relative_path_are_refused() {
    let locks = Locks::new();
    locks.connect().await;
    let link = locks.path().with_file_name("link");
    symlink(locks.path(), &link).unwrap();
    let file = locks.path().with_file_name("file");
    fs::write(&file, "").unwrap();
    for path in [link.clone(), link.join(""), file, "relative".into()] {
        let error = refused(&path).await;
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{path:?}: {error}");
    }
}

#[tokio::test]
async fn a_path_that_another_user_can_change_is_refused() {
    let locks = Locks::new();
    make(&locks.path(), 0o755);
    let open = locks.path().join("open");
    fs::create_dir_all(open.join("mine")).unwrap();
    for (mode, is_safe) in [(0o777, false), (0o1777, true), (0o755, true)] {
        fs::set_permissions(&open, fs::Permissions::from_mode(mode)).unwrap();
        for path in [open.join("mine"), open.join("mine/deep/new"), open.join(format!("new{mode}"))] {
            let connected = FileBackend::connect(FileOptions::new(&path)).await;
            assert_eq!(connected.is_ok(), is_safe, "{mode:o} {path:?}: {connected:?}");
            if let Err(error) = connected {
                assert_eq!(error.kind(), ErrorKind::InvalidInput);
                let text = error.to_string();
                assert!(text.contains(&format!("`chmod go-w {}`", open.display())), "{text}");
                assert!(path == open.join("mine") || !path.exists(), "{path:?} was created");
            }
        }
    }
}

#[tokio::test]
async fn a_private_directory_protects_what_is_below_it_but_not_where_a_link_leads() {
    let locks = Locks::new();
    let (home, open) = (locks.path(), locks.path().with_file_name("open"));
    make(&home.join("open"), 0o777);
    make(&home, 0o700);
    make(&open, 0o777);
    symlink(&open, home.join("absolute")).unwrap();
    symlink("../open", home.join("relative")).unwrap();
    symlink(home.join("open"), home.with_file_name("inwards")).unwrap();
    for path in ["open", "open/locks", "../inwards/locks"] {
        connect(&home.join(path)).await;
    }
    for path in ["absolute/locks", "relative/locks", "../open/locks", "open/../../open"] {
        let error = refused(home.join(path)).await.to_string();
        assert!(error.contains(&format!("`chmod go-w {}`", open.display())), "{path}: {error}");
    }
}

#[tokio::test]
async fn following_the_advice_fixes_each_refused_directory() {
    let locks = Locks::new();
    let outer = locks.path().with_file_name("it's 100% open?");
    let path = outer.join("inner/locks");
    make(&outer.join("inner"), 0o777);
    make(&outer, 0o2777);
    let error = refused(&path).await;
    let url = Url::parse(error.to_string().rsplit(' ').next().unwrap()).unwrap();
    (DRIVER.connect)(url).await.unwrap().acquire(&claim("x", LONG)).await.unwrap();
    assert!(path.join("x.lock").exists());
    follow(&error);
    connect(&path).await;

    let group = rustix::process::getegid().as_raw().to_string();
    for (name, mode) in [("missing", None), ("private", Some(0o700)), ("open", Some(0o2777))] {
        let path = outer.join(name);
        mode.inspect(|mode| make(&path, *mode));
        let connect = || FileBackend::connect(FileOptions::new(&path).shared_with(&group));
        follow(&connect().await.unwrap_err());
        connect().await.unwrap();
    }
}

#[tokio::test]
async fn a_user_whom_an_acl_lets_write_is_noticed() {
    let locks = Locks::new();
    make(&locks.path(), 0o755);
    let other = rustix::process::geteuid().as_raw() + 1;
    let allow = |bits: u8| {
        // These are the ACL entries for the owner, the other user, the group, the mask and everybody else, as `setfacl`
        // writes them.
        let entries = [(1, 7, !0), (2, bits, other), (4, 5, !0), (0x10, 7, !0), (0x20, 5, !0)];
        let entries = entries.map(|(tag, bits, id)| [[tag, 0, bits, 0], id.to_le_bytes()].concat());
        let acl = [vec![2, 0, 0, 0], entries.concat()].concat();
        rustix::fs::setxattr(locks.path(), "system.posix_acl_access", &acl, rustix::fs::XattrFlags::empty())
            .expect("the file system of the temporary directory has ACLs");
    };
    let path = locks.path().join("below");
    allow(5);
    connect(&path).await;
    allow(7);
    let error = refused(&path).await;
    assert!(error.to_string().contains(&format!("can be written by user {other};")), "{error}");
    follow(&error);
    connect(&path).await;
}

#[tokio::test]
async fn a_file_that_is_too_large_is_not_read() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let enlarge = |path| fs::File::create(path).unwrap().set_len(65 * 1024 * 1024).unwrap();
    let is_refused = |error: Error, file: &str| {
        assert_eq!(error.kind(), ErrorKind::ForeignData);
        assert!(error.to_string().contains(&format!("{file} is larger than")), "{error}");
    };
    enlarge(locks.record_file("x"));
    is_refused(backend.read_record(&Name::new("x").unwrap(), "").await.unwrap_err(), "x.record");
    enlarge(locks.claims_file("x"));
    is_refused(backend.acquire(&claim("x", LONG)).await.unwrap_err(), "x.claims");
    let other = Locks::new();
    make(&other.path(), 0o700);
    enlarge(other.path().join(".floor"));
    is_refused(other.connect().await.acquire(&claim("x", LONG)).await.unwrap_err(), ".floor");
}

#[tokio::test]
async fn a_shared_directory_is_refused_if_others_than_its_group_can_change_it() {
    let locks = Locks::new();
    let group = rustix::process::getegid().as_raw();
    let connect =
        |path, group: u32| FileBackend::connect(FileOptions::new(path).shared_with(group.to_string()));
    let error = connect(locks.path(), group).await.unwrap_err().to_string();
    assert!(error.contains("install -d -m 2770") && !locks.path().exists(), "{error}");
    fs::create_dir(locks.path()).unwrap();
    for (mode, is_safe) in
        [(0o770, false), (0o2777, false), (0o3770, false), (0o2750, false), (0o2770, true), (0o2775, true)]
    {
        fs::set_permissions(locks.path(), fs::Permissions::from_mode(mode)).unwrap();
        let connected = connect(locks.path(), group).await;
        assert_eq!(connected.is_ok(), is_safe, "{mode:o}: {connected:?}");
        assert!(connect(locks.path(), group + 1).await.is_err());
    }
    let above = locks.path().parent().unwrap().to_owned();
    make(&above, 0o777);
    assert!(connect(locks.path(), group).await.unwrap_err().to_string().contains("chmod go-w"));
}

#[tokio::test]
async fn a_state_file_of_another_version_is_refused() {
    let locks = Locks::new();
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    held(&backend, &claim).await;
    let file = fs::read_to_string(locks.state_file("x")).unwrap().replace("polylock 2 ", "polylock 3 ");
    fs::write(locks.state_file("x"), file).unwrap();
    let error = backend.renew(&claim).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData);
    assert!(error.to_string().contains("x.lock") && error.to_string().contains("version"), "{error}");
}

#[tokio::test]
async fn a_file_that_is_not_a_state_file_is_refused_and_not_changed() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let elsewhere = locks.path().with_file_name("elsewhere");
    fs::write(&elsewhere, "precious").unwrap();
    symlink(&elsewhere, locks.state_file("link")).unwrap();
    symlink(locks.path().with_file_name("nowhere"), locks.state_file("dangling")).unwrap();
    fs::create_dir(locks.state_file("directory")).unwrap();
    fs::write(locks.state_file("text"), "precious").unwrap();
    fs::write(locks.state_file("big"), vec![b'x'; 20_000]).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, locks.state_file("pipe"), rustix::fs::Mode::RWXU).unwrap();
    for name in ["link", "dangling", "directory", "text", "big", "pipe"] {
        let claim = claim(name, LONG);
        let kinds = [
            backend.acquire(&claim).await.unwrap_err().kind(),
            backend.renew(&claim).await.unwrap_err().kind(),
            backend.release(&claim).await.unwrap_err().kind(),
        ];
        assert_eq!(kinds, [ErrorKind::ForeignData; 3], "{name}");
    }
    assert_eq!(fs::read(elsewhere).unwrap(), b"precious");
    assert_eq!(fs::read(locks.state_file("text")).unwrap(), b"precious");
    assert!(!locks.path().with_file_name("nowhere").exists());
}

#[tokio::test]
async fn a_damaged_state_is_an_error_even_after_its_lease_has_ended() {
    let locks = Locks::new();
    let (backend, short) = (locks.connect().await, claim("x", Duration::from_millis(1)));
    held(&backend, &short).await;
    let mut bytes = fs::read(locks.state_file("x")).unwrap();
    bytes[4096 + 40] ^= 1;
    fs::write(locks.state_file("x"), bytes).unwrap();
    let error = backend.acquire(&claim("x", LONG)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData, "{error}");
    assert!(!error.is_transient());
}

#[tokio::test]
async fn a_state_file_with_another_name_is_refused() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    held(&backend, &claim("x", LONG)).await;
    fs::copy(locks.state_file("x"), locks.state_file("y")).unwrap();
    let error = backend.acquire(&claim("y", LONG)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData);
    assert!(error.to_string().contains("\"x\""), "{error}");
}

#[tokio::test]
async fn a_record_is_readable_text_and_is_refused_if_it_is_damaged() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let token = write_record(&backend, "x", "50% \"done\"\n").await.token;
    let text = fs::read_to_string(locks.record_file("x")).unwrap();
    assert!(
        text.contains(&format!(
            r#"{{"name":"x","key":"","token":{token},"write":1,"value":"50%25 \"done\"%0A"}}"#
        )),
        "{text}"
    );

    let name = Name::new("x").unwrap();
    for (change, problem) in [
        (text.replace("polylock 2 ", "polylock 3 "), "another version"),
        (text.replace("done", "gone"), "damaged"),
        (text.clone() + "\n", "damaged"),
        ("done".into(), "not written by polylock"),
    ] {
        fs::write(locks.record_file("x"), change).unwrap();
        let error = backend.read_record(&name, "").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ForeignData);
        assert!(error.to_string().contains("x.record") && error.to_string().contains(problem), "{error}");
    }
    fs::write(locks.record_file("y"), text).unwrap();
    let error = backend.read_record(&Name::new("y").unwrap(), "").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData);
}

#[tokio::test]
async fn a_damaged_file_hides_no_lock_from_the_list() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let claim = claim("x", LONG);
    held(&backend, &claim).await;
    fs::copy(locks.state_file("x"), locks.state_file("copy")).unwrap();
    assert_eq!(backend.names("").await.unwrap(), [claim.name]);
}

#[tokio::test]
async fn a_repeated_acquire_keeps_the_eviction() {
    let locks = Locks::new();
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    held(&backend, &claim).await;
    assert!(backend.evict(&claim.name, claim.owner).await.unwrap());
    held(&backend, &claim).await;
    assert_eq!(backend.renew(&claim).await.unwrap(), Renewal::Evicted);
}

#[tokio::test]
async fn a_state_file_without_optional_fields_is_valid() {
    let locks = Locks::new();
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    let token = held(&backend, &claim).await.token;
    locks.pretend_older_process("x");
    let holder = backend.status(&claim.name).await.unwrap().holders.remove(0);
    assert_eq!((holder.token, holder.since, holder.evicted), (Some(token), None, false));
    assert!(matches!(backend.renew(&claim).await.unwrap(), Renewal::Kept(_)));
}

#[tokio::test]
async fn renew_and_release_create_no_files() {
    let locks = Locks::new();
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    assert_eq!(backend.renew(&claim).await.unwrap(), Renewal::Lost);
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Absent);
    assert!(!locks.state_file("x").exists());
}

#[tokio::test]
async fn the_driver_connects_and_returns_the_path_of_the_state_file() {
    let locks = Locks::new();
    let url = Url::parse(&format!("file://{}", locks.path().display())).unwrap();
    let name = Name::new("a/b").unwrap();
    let key = (DRIVER.key)(&url, &name).unwrap();
    let backend = (DRIVER.connect)(url).await.unwrap();
    let claim = claim("a/b", LONG);
    backend.acquire(&claim).await.unwrap();
    let text = fs::read_to_string(key).unwrap();
    assert!(text.contains("\"name\":\"a/b\"") && text.contains(&claim.owner.to_hex()), "{text}");
}

#[tokio::test]
async fn a_directory_in_memory_does_not_guarantee_tokens_through_a_reboot() {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let backend = connect(&memory.path().join("locks")).await;
    let promise = Promise::Fencing(Fault::ServerRestart);
    assert!(!backend.guarantees().meets(promise));
    assert!(!(DRIVER.guarantees)().meets(promise));
    assert!(backend.guarantees().meets(Promise::Fencing(Fault::HolderCrash)));
}
