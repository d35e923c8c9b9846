//! `etcdctl lock` uses the same keys as polylock, so their locks exclude each other. Values of another format
//! are refused.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use etcd_client::PutOptions;
use lock_core::{
    ErrorKind,
    backend::{Backend, RecordWrite, Release, Renewal},
    state::RecordVersion,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Server, TIMEOUT, busy, claim, held, keys, lock_name, soon};

/// Starts `etcdctl lock` for a name. It prints its key when it holds the lock.
fn lock(server: &Server, name: &str) -> Child {
    server.etcdctl().args(["lock", &lock_name(server, name)]).stdout(Stdio::piped()).spawn().unwrap()
}

/// Waits until the child process holds the lock, and returns its key.
fn key_of(child: &mut Child) -> String {
    let mut key = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut key).unwrap();
    key.trim().to_owned()
}

fn interrupt(mut child: Child) {
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    child.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_of_etcdctl_is_busy_until_it_is_released() {
    let server = Server::start(&[]);
    let backend = server.backend().await;
    let mut theirs = lock(&server, "orders/42");
    let key = key_of(&mut theirs);
    assert!(key.starts_with("polylock/orders%2F42/"), "{key}");

    let tried = busy(&backend, &claim("orders/42").queued(false)).await;
    assert!(tried.notification.is_none());
    let waiting = claim("orders/42");
    let answer = busy(&backend, &waiting).await;
    let status = backend.status(&waiting.name).await.unwrap();
    let holder = &status.holders[0];
    assert_eq!((holder.owner, &*holder.label), (None, key.rsplit('/').next().unwrap()));
    assert!(holder.token.is_some() && holder.remaining.is_some(), "{holder:?}");
    assert_eq!(status.waiting[0].owner, Some(waiting.owner));
    interrupt(theirs);
    soon("a notification", answer.notification.unwrap()).await;
    held(&backend, &waiting).await;
    assert_eq!(backend.release(&waiting).await.unwrap(), Release::Removed);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_waits_in_the_same_queue() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin().await);
    let (first, last) = (claim("a"), claim("a"));
    held(&backend, &first).await;
    let mut theirs = lock(&server, "a");
    let since = Instant::now();
    while keys(&mut admin).await.len() < 2 {
        assert!(since.elapsed() < TIMEOUT, "etcdctl is not in the queue");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let answer = busy(&backend, &last).await;

    // The release passes the lock to `etcdctl`. `key_of` returns only once `etcdctl` holds the lock.
    assert_eq!(backend.release(&first).await.unwrap(), Release::Removed);
    let key = key_of(&mut theirs);
    assert!(key.starts_with("polylock/a/"), "{key}");
    busy(&backend, &last).await;
    interrupt(theirs);
    soon("a notification", answer.notification.unwrap()).await;
    held(&backend, &last).await;
}

/// The values of the keys do not affect who holds the lock.
#[tokio::test]
async fn values_of_an_unknown_format_are_refused() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin().await);
    let ours = claim("a");
    let token = held(&backend, &ours).await.token;
    let write = RecordWrite::new("", *b"x", RecordVersion::new(token, 1));
    backend.write_record(&ours, &write).await.unwrap();
    let found = keys(&mut admin).await;
    assert_eq!(found.len(), 2);
    for key in found {
        admin.put(key, "9 7.1 x", Some(PutOptions::new().with_ignore_lease())).await.unwrap();
    }
    for answer in [
        backend.status(&ours.name).await.map(drop),
        backend.evict(&ours.name, ours.owner).await.map(drop),
        backend.read_record(&ours.name, "").await.map(drop),
        backend.write_record(&ours, &write).await.map(drop),
    ] {
        assert_eq!(answer.map_err(|error| error.kind()), Err(ErrorKind::ForeignData));
    }
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
}
