//! What `polylock check` learns about a directory.

use std::{
    env,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
};

use lock_conformance::support::until;
use lock_core::{ErrorKind, backend::Backend};
use lock_file::{FileBackend, FileOptions};
use rustix::{fs::Uid, process::geteuid, thread::set_thread_res_uid};

use crate::support::*;

#[tokio::test]
async fn a_directory_in_memory_is_a_risk() {
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let info = connect(&folder.path().join("locks")).await.server_info().await.unwrap();
    assert_eq!((info.version.as_deref(), info.tls), (Some("a directory on tmpfs or ramfs"), None));
    let [finding] = &*info.findings else { panic!("{info:?}") };
    assert!(!finding.is_error && finding.remedy.contains("on a disk"), "{finding:?}");
}

#[tokio::test]
async fn a_damaged_floor_is_an_error() {
    let locks = Locks::new();
    let backend = locks.connect().await;
    let floor = locks.path().join(".floor");
    until("the first cleanup has written the floor", || floor.exists()).await;
    fs::write(&floor, "nonsense").unwrap();
    let findings = backend.server_info().await.unwrap().findings;
    assert!(
        findings.iter().any(|finding| finding.is_error && finding.problem.contains(".floor")),
        "{findings:?}"
    );
}

#[tokio::test]
#[ignore = "not a test, but the process of the test below"]
async fn child_without_permissions() {
    if env::var_os("LOCK_FILE_TEST").is_none() {
        return;
    }
    if geteuid().is_root() {
        // Root ignores permissions, so switch to another user. Threads that start later inherit that user.
        let nobody = Uid::from_raw(65534);
        set_thread_res_uid(nobody, nobody, nobody).unwrap();
    }
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let path = folder.path().join("locks");
    let backend = connect(&path).await;
    let errors = async || {
        let findings = backend.server_info().await.unwrap().findings;
        findings.into_iter().filter(|finding| finding.is_error).map(|error| error.remedy).collect::<Vec<_>>()
    };
    fs::set_permissions(&path, Permissions::from_mode(0o500)).unwrap();
    assert_eq!(backend.acquire(&claim("x", LONG)).await.unwrap_err().kind(), ErrorKind::Denied);
    assert_eq!(errors().await, [format!("run `chmod 700 {}`", path.display())]);
    fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
    assert!(errors().await.is_empty());
    let alive = path.join(".alive");
    fs::set_permissions(&alive, Permissions::from_mode(0o500)).unwrap();
    let error = FileBackend::connect(FileOptions::new(&path)).await.unwrap_err();
    assert!(error.to_string().ends_with(&format!("run `chmod 700 {}`", alive.display())), "{error}");
    fs::set_permissions(&alive, Permissions::from_mode(0o700)).unwrap();
    connect(&path).await;
    println!("done");
}

#[test]
fn missing_permissions_are_an_error_with_a_remedy() {
    let output = program("server_info::child_without_permissions", &Locks::new()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("done"), "{output:?}");
}
