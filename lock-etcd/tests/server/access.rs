//! Tests users and passwords, and checks that no secret is revealed.

use std::{
    pin::pin,
    process::Command,
    sync::mpsc,
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

use etcd_client::{Client, ConnectOptions};
use lock_conformance::{logs::Log, servers::Certificates};
use lock_core::{
    ErrorKind,
    backend::{Attempt, Backend, RecordWrite, Release, Renewal, Written},
    state::RecordVersion,
};
use lock_etcd::{EtcdBackend, EtcdOptions};
use tokio::{io::AsyncWriteExt, net::unix::pipe};

use crate::support::{
    Relay, Server, TIMEOUT, busy, claim, claim_for, connect, held, held_eventually, keys, soon,
    until_answered,
};

/// Enables authentication, with a user that has only the permissions in the README.
pub(crate) fn enable_authentication(server: &Server) {
    let readme = include_str!("../../README.md");
    for line in [
        "user add root:r00t",
        "user grant-role root root",
        "user add locks:s3cr3t",
        "role add locks",
        "role grant-permission locks --prefix=true readwrite polylock/",
        "user grant-role locks locks",
        "auth enable",
    ] {
        assert!(
            line.contains("root")
                || !line.contains("locks")
                || line.contains("s3cr3t")
                || readme.contains(&format!("etcdctl {line}")),
            "not in the README: {line}"
        );
        server.control(&line.split(' ').collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn the_documented_permissions_are_enough() {
    let server = Server::start(&[]);
    enable_authentication(&server);
    let url = format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address());
    let (backend, other) = (connect(&url).await.unwrap(), connect(&url).await.unwrap());
    let (holder, waiter) = (claim("a"), claim("a"));
    held(&backend, &holder).await;
    assert!(matches!(backend.renew(&holder).await.unwrap(), Renewal::Kept(_)));
    busy(&backend, &claim("a").queued(false)).await;
    let answer = busy(&other, &waiter).await;
    assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
    soon("a notification", answer.notification.expect("a notification")).await;
    let token = held(&other, &waiter).await.token;
    let write = RecordWrite::new("", *b"x", RecordVersion::new(token, 1));
    assert_eq!(other.write_record(&waiter, &write).await.unwrap(), Written::Written);
    assert!(backend.evict(&waiter.name, waiter.owner).await.unwrap());
    assert_eq!(other.renew(&waiter).await.unwrap(), Renewal::Evicted);
    assert_eq!(backend.release(&waiter).await.unwrap(), Release::Removed);
}

#[tokio::test]
async fn a_user_who_may_only_read_sees_locks_and_records() {
    let server = Server::start(&[]);
    enable_authentication(&server);
    let permission = "role grant-permission reader --prefix=true read polylock/";
    assert!(include_str!("../../README.md").contains(&format!("etcdctl {permission}")));
    for line in ["user add reader:r3ad", "role add reader", permission, "user grant-role reader reader"] {
        server.control(&["--user root:r00t", line].join(" ").split(' ').collect::<Vec<_>>());
    }
    let connect_as = async |user| {
        connect(&format!("etcd://{user}@{}?connect_timeout=30s", server.address())).await.unwrap()
    };
    let (backend, reader) = (connect_as("locks:s3cr3t").await, connect_as("reader:r3ad").await);
    let holder = claim("a");
    let token = held(&backend, &holder).await.token;
    let write = RecordWrite::new("", *b"x", RecordVersion::new(token, 1));
    assert_eq!(backend.write_record(&holder, &write).await.unwrap(), Written::Written);

    let errors = async |user: &dyn Backend| {
        let findings = user.server_info().await.unwrap().findings.into_iter();
        findings.filter(|finding| finding.is_error).map(|finding| finding.remedy).collect::<Vec<_>>()
    };
    assert_eq!(errors(&*backend).await, [""; 0]);
    assert_eq!(
        errors(&*reader).await,
        ["etcdctl role grant-permission ROLE --prefix=true readwrite polylock/"]
    );
    let status = reader.status(&holder.name).await.unwrap();
    assert!(status.holders[0].remaining.is_some(), "{status:?}");
    assert_eq!(reader.names("").await.unwrap(), std::slice::from_ref(&holder.name));
    assert!(reader.read_record(&holder.name, "").await.unwrap().unwrap().writer_holds);
    for denied in [
        reader.acquire(&claim("b")).await.map(drop),
        reader
            .write_record(&holder, &RecordWrite::new("", *b"y", RecordVersion::new(token, 2)))
            .await
            .map(drop),
        reader.evict(&holder.name, holder.owner).await.map(drop),
    ] {
        assert_eq!(denied.map_err(|error| error.kind()), Err(ErrorKind::Denied));
    }
}

#[tokio::test]
async fn a_wrong_login_and_a_missing_permission_are_permanent_errors() {
    let server = Server::start(&[]);
    enable_authentication(&server);
    let address = server.address();
    for url in [
        format!("etcd://locks:wrong@{address}"),
        format!("etcd://nobody:s3cr3t@{address}"),
        format!("etcd://{address}"),
        format!("etcd://locks:s3cr3t@{address}/elsewhere"),
    ] {
        let error = connect(&url).await.map(drop).unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{url}: {error}");
        assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
    }
    let elsewhere = connect(&format!("etcd://locks:s3cr3t@{address}/b?connect_timeout=30s")).await;
    let error = elsewhere.map(drop).unwrap_err().to_string();
    assert!(error.ends_with("--prefix=true readwrite b/polylock/"), "{error}");
    // Redacting the password must not garble the message, even if the password is a word in that message.
    let error =
        connect(&format!("http://locks:password@{address}?connect_timeout=30s")).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("invalid user ID or password"), "{error}");
}

/// The password changes first in the file and then in etcd. Locks stay held, and no request fails.
#[tokio::test]
async fn a_changed_password_is_read_from_its_file_again() {
    let (server, folder) = (Server::start(&[]), tempfile::tempdir().unwrap());
    enable_authentication(&server);
    let file = folder.path().join("password");
    std::fs::write(&file, "s3cr3t\n").unwrap();
    let url =
        format!("etcd://locks@{}?connect_timeout=30s&password_file={}", server.address(), file.display());
    let backend = connect(&url).await.unwrap();
    let holder = claim("a");
    held(&backend, &holder).await;
    std::fs::write(&file, "0ther\n").unwrap();
    let options = ConnectOptions::new().with_user("root", "r00t");
    let mut admin = Client::connect([server.address()], Some(options)).await.unwrap();
    admin.user_change_password("locks", "0ther").await.unwrap();
    held(&backend, &claim("b")).await;
    assert!(matches!(backend.renew(&holder).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
}

/// Requests are denied until the user has the old password again. Then the claim's key can be released.
#[tokio::test]
async fn a_key_can_be_released_after_the_password_changed_during_an_acquire() {
    let server = Server::start(&[]);
    enable_authentication(&server);
    let url = format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address());
    let backend = connect(&url).await.unwrap();
    let (holder, warm) = (claim("a"), claim("b"));
    held(&backend, &holder).await;
    // Leave an idle lease in the pool. The next claim is a reader, which joins the queue directly, so its very first
    // request then creates its key.
    held(&backend, &warm).await;
    backend.release(&warm).await.unwrap();
    let ours = claim("a").fresh(true).sharing(lock_core::backend::Shares::ONE);
    let mut acquiring = pin!(backend.acquire(&ours));
    assert!(acquiring.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let options = ConnectOptions::new().with_user("root", "r00t");
    let mut admin = Client::connect([server.address()], Some(options)).await.unwrap();
    let since = Instant::now();
    while keys(&mut admin).await.len() < 2 {
        assert!(since.elapsed() < TIMEOUT, "no key was created");
    }
    admin.user_change_password("locks", "other").await.unwrap();
    // The request in flight may still succeed. Later requests are denied.
    drop(acquiring.await);
    let error = backend.acquire(&claim("a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    admin.user_change_password("locks", "s3cr3t").await.unwrap();
    // The release waits until the client may log in again.
    assert_eq!(soon("the release", backend.release(&ours)).await.unwrap(), Release::Removed);
    assert_eq!(keys(&mut admin).await.len(), 1);
}

/// Starts a server whose logins are JWTs that expire after this time.
fn server_with_jwt(ttl: &str, options: &[&str]) -> Server {
    let keys = Certificates::self_signed().unwrap();
    keys.openssl("genrsa -out server.key 2048").unwrap();
    keys.openssl("rsa -in server.key -pubout -out pub.pem").unwrap();
    let path = |name| keys.file(name);
    let tokens = format!(
        "jwt,pub-key={},priv-key={},sign-method=RS256,ttl={ttl}",
        path("pub.pem"),
        path("server.key")
    );
    // The key files may be deleted once `Server::start` returns, because the server has read them by then.
    let server = Server::start(&[&["--auth-token", &tokens], options].concat());
    enable_authentication(&server);
    server
}

/// Any change to a user invalidates all JWTs.
#[tokio::test]
async fn a_change_of_another_user_fails_no_request() {
    let server = server_with_jwt("1h", &[]);
    let url = format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address());
    let (backend, other) = (connect(&url).await.unwrap(), connect(&url).await.unwrap());
    let add_user = |user| server.control(&["--user", "root:r00t", "user", "add", user]);
    let [holder, waiter] = ["a"; 2].map(|name| claim_for(name, Duration::from_secs(300)));
    held(&backend, &holder).await;
    add_user("one:x");
    assert!(matches!(backend.renew(&holder).await.unwrap(), Renewal::Kept(_)));
    let notification = busy(&other, &waiter).await.notification.expect("a notification");
    add_user("two:x");
    assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
    soon("a notification", notification).await;
    held(&other, &waiter).await;
}

/// The server takes about a second to check a password, and each request is given up after half a second.
#[tokio::test]
async fn a_login_that_takes_longer_than_a_request_succeeds() {
    let server = server_with_jwt("2s", &["--bcrypt-cost", "14"]);
    let backend =
        connect(&format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address())).await.unwrap();
    let holder = claim_for("a", Duration::from_secs(60));
    held_eventually(&backend, &holder).await;
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    assert!(matches!(until_answered(|| backend.renew(&holder)).await, Renewal::Kept(_)));
}

/// One slow login simulates a server that is handling many logins at once.
#[tokio::test]
async fn a_login_may_take_longer_than_the_connect_timeout() {
    let server = Server::start(&[]);
    enable_authentication(&server);
    let relay = Relay::to(server.address()).await;
    relay.hold_answers(true);
    let url = format!("etcd://locks:s3cr3t@{}", relay.address);
    let (connected, ()) = tokio::join!(connect(&url), async {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        relay.hold_answers(false);
    });
    held(&connected.unwrap(), &claim("a")).await;
}

/// The file is a named pipe, which a task on the same thread writes. A blocking read would never end.
#[test]
fn a_slow_password_file_does_not_block_the_thread() {
    let (server, folder) = (Server::start(&[]), tempfile::tempdir().unwrap());
    enable_authentication(&server);
    let file = folder.path().join("password");
    assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
    let url =
        format!("etcd://locks@{}?connect_timeout=30s&password_file={}", server.address(), file.display());
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (connected, ()) = runtime.block_on(async {
            tokio::join!(connect(&url), async {
                // Opening fails until the pipe has a reader.
                let mut pipe = loop {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    if let Ok(pipe) = pipe::OpenOptions::new().open_sender(&file) {
                        break pipe;
                    }
                };
                pipe.write_all(b"s3cr3t").await.unwrap();
            })
        });
        done.send(connected.map(drop)).unwrap();
    });
    is_done.recv_timeout(TIMEOUT).expect("the thread is blocked").unwrap();
}

/// A login expires after two seconds. Requests and watches continue.
#[tokio::test]
async fn an_expired_login_is_renewed() {
    let server = server_with_jwt("2s", &[]);
    let url = format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address());
    let (backend, other) = (connect(&url).await.unwrap(), connect(&url).await.unwrap());
    for _ in 0..2 {
        let (holder, waiter) = (claim("a"), claim_for("a", Duration::from_secs(60)));
        held_eventually(&backend, &holder).await;
        tokio::time::sleep(Duration::from_millis(2_100)).await;
        assert!(matches!(until_answered(|| backend.renew(&holder)).await, Renewal::Kept(_)));
        let Attempt::Busy(answer) = until_answered(|| other.acquire(&waiter)).await else {
            panic!("two clients hold the lock")
        };
        tokio::time::sleep(Duration::from_millis(2_100)).await;
        until_answered(|| backend.release(&holder)).await;
        if let Some(notification) = answer.notification {
            soon("a notification", notification).await;
        }
        held_eventually(&other, &waiter).await;
        until_answered(|| other.release(&waiter)).await;
    }
}

#[tokio::test]
async fn no_secret_is_shown_by_debug_errors_or_logs() {
    let (log, _logging) = Log::start();
    let server = Server::start(&[]);
    enable_authentication(&server);
    let mut shown = String::new();
    let options = |password: &str| {
        let options = EtcdOptions::new([server.address()]).unwrap().connect_timeout(TIMEOUT);
        options.user("locks").password(password)
    };
    let backend = EtcdBackend::connect(options("s3cr3t")).await.unwrap();
    shown += &format!("{:?} {backend:?}", options("s3cr3t"));
    let (ours, waiter) = (claim("a"), claim("a"));
    shown += &format!("{:?}", backend.acquire(&ours).await.unwrap());
    shown += &format!("{:?}", backend.acquire(&waiter).await.unwrap());
    shown += &format!("{:?}", backend.renew(&ours).await.unwrap());
    shown += &format!("{:?}", backend.release(&ours).await.unwrap());
    shown += &format!("{:?}", backend.release(&waiter).await.unwrap());
    for error in [
        EtcdBackend::connect(options("wrong-s3cr3t")).await.map(drop).unwrap_err(),
        connect(&format!("etcd://locks:wrong-s3cr3t@{}?connect_timeout=30s", server.address()))
            .await
            .map(drop)
            .unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        let mut cause: Option<&dyn std::error::Error> = Some(&error);
        while let Some(error) = cause {
            shown += &format!("{error} {error:?}");
            cause = error.source();
        }
    }
    let log = log.text();
    assert!(log.contains("connected to etcd"), "{log}");
    // The log includes the dependencies, which print buffers as lists of bytes, so search for that form too.
    assert!(log.contains("TRACE"), "{log}");
    for secret in ["s3cr3t", "115, 51, 99, 114, 51, 116"] {
        assert!(!log.contains(secret), "{log}");
        assert!(!shown.contains(secret), "{shown}");
    }
}

/// The permissions in the README are enough to read the version. A reconnect causes no second warning.
#[tokio::test]
async fn an_old_version_of_etcd_causes_one_warning() {
    let server = Server::start(&[]);
    let version = server.admin().await.status().await.unwrap().version().to_owned();
    enable_authentication(&server);
    let (log, _logging) = Log::start();
    let url = format!("etcd://locks:s3cr3t@{}?connect_timeout=30s", server.address());
    let backend = connect(&url).await.unwrap();
    let count = |message: &str| {
        let text = log.text();
        text.lines().filter(|line| line.contains(message) && line.contains(&format!("{version:?}"))).count()
    };
    assert_eq!(count("read the version of etcd"), 1, "{}", log.text());
    // Whether to expect a warning depends on the installed etcd. For example, Debian 12 has the affected 3.4.23.
    let old = [("3.4", 42), ("3.5", 28), ("3.6", 9)].iter().any(|(line, fixed)| {
        version
            .rsplit_once('.')
            .is_some_and(|(of, patch)| of == *line && patch.parse::<u32>().unwrap() < *fixed)
    });
    assert_eq!(
        count("this version of etcd can expire a lease too early"),
        usize::from(old),
        "{}",
        log.text()
    );
    server.kill();
    server.restart();
    let absent = claim("a");
    assert_eq!(until_answered(|| backend.renew(&absent)).await, Renewal::Lost);
    let connections = log.text().matches("connected to etcd").count();
    assert!(connections > 1, "{}", log.text());
    assert_eq!(
        count("this version of etcd can expire a lease too early"),
        usize::from(old),
        "{}",
        log.text()
    );
}
