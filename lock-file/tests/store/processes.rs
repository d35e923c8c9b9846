//! Holders that are killed, stopped or have child processes, and processes at their limits.

use std::{
    env, fs,
    fs::File,
    io::{BufRead, BufReader, Read},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Stdio,
    time::Duration,
};

use lock_core::{
    ErrorKind, FencingToken,
    backend::{Attempt, Backend, Moment, RecordWrite, Release, Renewal, Shares, Written},
    state::{LockStatus, RecordVersion},
};
use lock_file::{FileBackend, FileOptions};
use rustix::{
    fs::{Gid, Mode, Uid},
    process::{Resource, Rlimit, Signal, geteuid, setrlimit, umask},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use tokio::{runtime::Builder, task::JoinSet, time::timeout};

use crate::support::*;

#[tokio::test]
#[ignore = "not a test, but the holder in other tests"]
async fn child() {
    hold_as_child().await;
}

#[tokio::test]
async fn a_waiter_is_notified_and_gets_the_lock_when_the_holder_is_killed() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, false);
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    let waiting = busy(&backend, &claim).await;
    assert!(waiting.retry_within > LONG / 2);

    let started = Moment::now();
    holder.kill();
    timeout(TIMEOUT, waiting.notification.expect("an inotify instance is left")).await.unwrap();
    assert_eq!(held(&backend, &claim).await.token.value(), holder.token + 1);
    // The takeover must take far less time than the lease.
    assert!(Moment::now().saturating_since(started) < Duration::from_secs(10));
}

#[tokio::test]
async fn many_waiters_of_a_killed_process_get_the_lock_one_after_the_other() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, false);
    let mut waiters = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let (backend, claim) = (locks.connect().await, claim("x", LONG));
        drop(busy(&backend, &claim).await);
        waiters.spawn(async move {
            let token = acquire(&backend, &claim).await.token.value();
            assert_eq!(until_unlocked(|| backend.release(&claim)).await, Release::Removed);
            token
        });
    }
    holder.kill();
    let mut tokens = timeout(TIMEOUT, waiters.join_all()).await.unwrap();
    tokens.sort_unstable();
    assert_eq!(tokens, (holder.token + 1..holder.token + 9).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_stopped_process_keeps_the_lock_until_its_lease_ends() {
    let locks = Locks::new();
    let lease = Duration::from_secs(3);
    let before = Moment::now();
    let holder = Holder::start(&locks, lease, false);
    let after = Moment::now();
    holder.signal(Signal::STOP);
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    let grant = timeout(TIMEOUT, acquire(&backend, &claim)).await.unwrap();
    assert_eq!(grant.token.value(), holder.token + 1);
    assert!(Moment::now() >= before + lease);
    assert!(Moment::now() < after + lease + Duration::from_secs(10));
}

#[tokio::test]
async fn a_child_with_the_liveness_descriptor_keeps_the_lock_taken() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, true);
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    holder.kill();
    let waiting = busy(&backend, &claim).await;
    let mut notification = waiting.notification.expect("an inotify instance is left");
    timeout(Duration::from_millis(100), &mut notification).await.unwrap_err();
    holder.kill_child();
    timeout(TIMEOUT, notification).await.unwrap();
    assert_eq!(held(&backend, &claim).await.token.value(), holder.token + 1);
}

#[tokio::test]
async fn a_child_with_the_liveness_descriptor_keeps_the_lock_only_until_the_lease_ends() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, Duration::from_secs(5), true);
    holder.kill();
    let (backend, claim) = (locks.connect().await, claim("x", LONG));
    drop(busy(&backend, &claim).await);
    timeout(TIMEOUT, acquire(&backend, &claim)).await.unwrap();
    assert!(holder.child_pid.is_some());
}

#[tokio::test]
async fn the_locks_of_a_dropped_backend_stay_taken_until_their_leases_end() {
    let locks = Locks::new();
    let first = locks.connect().await;
    held(&first, &claim("x", LONG)).await;
    drop(first);
    busy(&locks.connect().await, &claim("x", LONG)).await;
    assert_eq!(fs::read_dir(locks.path().join(".alive")).unwrap().count(), 0);
}

#[tokio::test]
async fn a_lock_belongs_to_the_process_that_renewed_it_last() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, false);
    let (backend, other) = (locks.connect().await, claim("x", LONG));
    assert!(matches!(backend.renew(&holder.claim).await.unwrap(), Renewal::Kept(_)));
    holder.kill();
    drop(busy(&locks.connect().await, &other).await);
    assert_eq!(held(&backend, &holder.claim).await.token.value(), holder.token);
    assert_eq!(backend.release(&holder.claim).await.unwrap(), Release::Removed);
}

#[tokio::test]
async fn the_lock_of_a_killed_process_is_shown_as_free() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, false);
    let (backend, name) = (locks.connect().await, holder.claim.name.clone());
    let version = RecordVersion::new(FencingToken::new(holder.token), 1);
    let write = RecordWrite::new("", *b"leader", version);
    assert_eq!(backend.write_record(&holder.claim, &write).await.unwrap(), Written::Written);
    assert!(backend.read_record(&name, "").await.unwrap().unwrap().writer_holds);
    assert_eq!(backend.names("").await.unwrap(), std::slice::from_ref(&name));

    holder.kill();
    assert!(!backend.read_record(&name, "").await.unwrap().unwrap().writer_holds);
    assert_eq!(backend.names("").await.unwrap(), []);
    assert_eq!(backend.status(&name).await.unwrap(), LockStatus::default());
    assert!(!backend.evict(&name, holder.claim.owner).await.unwrap());
}

#[tokio::test]
async fn the_owner_can_use_the_lock_of_a_killed_process_until_another_takes_it() {
    let locks = Locks::new();
    let mut holder = Holder::start(&locks, LONG, false);
    holder.kill();
    let backend = locks.connect().await;
    assert_eq!(held(&backend, &holder.claim).await.token.value(), holder.token);
    drop(busy(&backend, &claim("x", LONG)).await);
}

#[tokio::test]
async fn a_holder_in_a_container_with_its_own_boot_id_keeps_the_lock() {
    let locks = Locks::new();
    let (backend, inside, outside) = (locks.connect().await, claim("x", LONG), claim("x", LONG));
    let first = held(&backend, &inside).await.token.value();
    locks.pretend_container("x");
    busy(&locks.connect().await, &outside).await;
    assert!(matches!(backend.renew(&inside).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.release(&inside).await.unwrap(), Release::Removed);
    assert_eq!(held(&backend, &outside).await.token.value(), first + 1);
}

#[tokio::test]
async fn a_reboot_ends_all_leases_and_tokens_keep_growing() {
    let locks = Locks::new();
    let (backend, before) = (locks.connect().await, claim("x", LONG));
    let token = held(&backend, &before).await.token;
    locks.pretend_reboot("x");
    assert_eq!(backend.renew(&before).await.unwrap(), Renewal::Lost);
    assert_eq!(backend.release(&before).await.unwrap(), Release::Absent);
    let after = held(&locks.connect().await, &claim("x", LONG)).await;
    assert_eq!(after.token.value(), token.value() + 1);
}

#[test]
#[ignore = "not a test, but the process of the test below"]
fn child_without_threads() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let runtime = Builder::new_current_thread().build().unwrap();
    let backend = runtime.block_on(connect(Path::new(&path)));
    setrlimit(Resource::Nproc, Rlimit { current: Some(1), maximum: Some(1) }).unwrap();
    if geteuid().is_root() {
        // Switch to another user, because the limit on processes does not apply to root.
        let nobody = rustix::fs::Uid::from_raw(65534);
        set_thread_res_uid(nobody, nobody, nobody).unwrap();
    }
    assert!(std::thread::Builder::new().spawn(|| ()).is_err());
    let mut tasks = JoinSet::new();
    for number in 0..50 {
        let (backend, name) = (backend.clone(), number.to_string());
        let task = async move {
            let (claim, other) = (claim(&name, LONG), claim(&name, LONG));
            held(&backend, &claim).await;
            assert!(busy(&backend, &other).await.notification.is_some());
            assert!(matches!(backend.renew(&claim).await.unwrap(), Renewal::Kept(_)));
            assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
        };
        tasks.spawn_on(task, runtime.handle());
    }
    runtime.block_on(tasks.join_all());
    println!("done");
}

#[test]
fn locks_work_in_a_process_that_cannot_start_more_threads() {
    let output = program("processes::child_without_threads", &Locks::new()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("done"), "{output:?}");
}

#[test]
#[ignore = "not a test, but the processes of the test below"]
fn child_of_another_user() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let [user, group] =
        ["USER", "GROUP"].map(|id| env::var(format!("LOCK_FILE_TEST_{id}")).unwrap().parse().unwrap());
    let (user, group) = (Uid::from_raw(user), Gid::from_raw(group));
    // Threads that start later inherit this thread's user and groups.
    set_thread_groups(&[]).unwrap();
    set_thread_res_gid(group, group, group).unwrap();
    set_thread_res_uid(user, user, user).unwrap();
    umask(Mode::RWXG | Mode::RWXO);
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let options = FileOptions::new(path).shared_with(GROUP.to_string());
        let backend = match FileBackend::connect(options).await {
            Ok(backend) => backend,
            Err(error) => return println!("refused: {:?}", error.kind()),
        };
        let claim = claim("x", LONG);
        if let Attempt::Busy(busy) = backend.acquire(&claim).await.unwrap() {
            println!("waiting");
            busy.notification.expect("an inotify instance is left").await;
        }
        let token = held(&backend, &claim).await.token;
        let write = RecordWrite::new("", *b"x", RecordVersion::new(token, 1));
        assert_eq!(backend.write_record(&claim, &write).await.unwrap(), Written::Written);
        println!("holding {token}");
        // Block until the parent test ends and closes our standard input.
        let _ = std::io::stdin().read(&mut [0]);
    });
}

/// The members of this group share a directory.
const GROUP: u32 = 5000;

#[test]
#[ignore = "needs root"]
fn users_of_one_group_share_locks() {
    let locks = Locks::new();
    fs::set_permissions(locks.path().parent().unwrap(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(locks.path()).unwrap();
    chown(locks.path(), Some(2001), Some(GROUP)).unwrap();
    fs::set_permissions(locks.path(), fs::Permissions::from_mode(0o2770)).unwrap();
    let start = |user: u32, group: u32| {
        let mut command = program("processes::child_of_another_user", &locks);
        command.env("LOCK_FILE_TEST_USER", user.to_string()).env("LOCK_FILE_TEST_GROUP", group.to_string());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        (child, output)
    };
    let (mut first, mut output) = start(2001, GROUP);
    assert!(output.any(|line| line.contains("holding ")));
    let (mut second, mut output) = start(2002, GROUP);
    assert!(output.any(|line| line.ends_with("waiting")));
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(output.any(|line| line.contains("holding ")));
    let (mut stranger, mut output) = start(2003, 2003);
    assert!(output.any(|line| line.ends_with("refused: Denied")));
    stranger.wait().unwrap();
    second.kill().unwrap();
    second.wait().unwrap();
    for file in ["x.lock", "x.record"] {
        assert_eq!(fs::metadata(locks.path().join(file)).unwrap().mode() & 0o7777, 0o660, "{file}");
    }
}

#[tokio::test]
#[ignore = "not a test, but the process of the test below"]
async fn child_with_a_umask() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    umask(Mode::WUSR | Mode::RWXG | Mode::RWXO);
    let (backend, claim) = (connect(Path::new(&path)).await, claim("x", LONG));
    held(&backend, &claim).await;
    assert!(matches!(until_unlocked(|| backend.renew(&claim)).await, Renewal::Kept(_)));
}

#[test]
fn the_owner_can_use_the_files_whatever_the_umask_is() {
    let locks = Locks::new();
    let output = program("processes::child_with_a_umask", &locks).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    for (file, mode) in [(".", 0o700), (".alive", 0o700), ("x.lock", 0o600)] {
        assert_eq!(fs::metadata(locks.path().join(file)).unwrap().mode() & 0o777, mode, "{file}");
    }
}

#[tokio::test]
async fn all_spellings_of_a_path_give_the_same_locks() {
    let locks = Locks::new();
    let (backend, path) = (locks.connect().await, locks.path());
    held(&backend, &claim("x", LONG)).await;
    let (parent, name) = (path.parent().unwrap(), path.file_name().unwrap());
    std::os::unix::fs::symlink(parent, parent.join("link")).unwrap();
    let doubled = format!("/{}//", path.display()).into();
    for spelling in [doubled, path.join("."), path.join("..").join(name), parent.join("link").join(name)] {
        drop(busy(&connect(&spelling).await, &claim("x", LONG)).await);
    }
}

#[tokio::test]
#[ignore = "not a test, but the process of the test below"]
async fn child_without_descriptors() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let (backend, claim) = (connect(Path::new(&path)).await, claim("x", LONG));
    let readers = [(); 2].map(|()| part("y", Shares::ONE));
    for claim in readers.iter().chain([&claim]) {
        held(&backend, claim).await;
    }
    // Wait for the cleanup to finish, because it also opens files and could use up a reserved descriptor.
    lock_conformance::support::until("the first cleanup", || Path::new(&path).join(".floor").exists()).await;
    setrlimit(Resource::Nofile, Rlimit { current: Some(64), maximum: Some(64) }).unwrap();
    let mut files = Vec::new();
    for _ in 0..5 {
        // Use up every descriptor that a renewal leaves free.
        while let Ok(file) = File::open("/dev/null") {
            files.push(file);
        }
        for claim in [&claim, &readers[0]] {
            assert!(matches!(backend.renew(claim).await.unwrap(), Renewal::Kept(_)));
        }
    }
    for claim in readers.iter().chain([&claim]) {
        assert_eq!(backend.release(claim).await.unwrap(), Release::Removed);
    }
    println!("done");
}

#[test]
fn a_process_without_free_descriptors_can_renew_and_release_its_lock() {
    let output = program("processes::child_without_descriptors", &Locks::new()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("done"), "{output:?}");
}

#[tokio::test]
async fn the_error_names_the_process_that_has_locked_the_state_file() {
    let locks = Locks::new();
    let (backend, claim) = (locks.connect().await, claim("x", Duration::from_secs(8)));
    held(&backend, &claim).await;
    let file = File::open(locks.state_file("x")).unwrap();
    file.lock().unwrap();
    let started = Moment::now();
    let error = backend.renew(&claim).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    // The request retries for a second, an eighth of the lease. The limit is higher for busy machines.
    assert!(Moment::now().saturating_since(started) < Duration::from_secs(4));
    let comm = fs::read_to_string("/proc/self/comm").unwrap();
    let named = format!("process {} ({})", std::process::id(), comm.trim_end());
    assert!(error.to_string().contains(&named), "{error}");
    assert!(error.to_string().contains("x.lock"), "{error}");
    drop(file);
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
}
