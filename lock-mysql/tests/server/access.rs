//! Tests users, passwords, TLS and permissions.

use std::{
    error::Error,
    fmt::{self, Write},
    sync::{Arc, Mutex},
};

use lock_conformance::servers::Certificates;
use lock_core::{
    ErrorKind, Locks,
    backend::{Backend, RecordWrite, Release, Renewal, Written},
    guarantees::{Fault, Wakeup},
    state::RecordVersion,
};
use lock_mysql::{DRIVER, MysqlBackend, MysqlOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};

use crate::{
    shared_locks::reader,
    support::{Kind, Server, busy, claim, connect, held},
};

/// The permissions that the README recommends.
const LEAST: &str = "GRANT SELECT, INSERT, UPDATE, DELETE ON app.polylock TO 'locks'@'%'; \
                     GRANT SELECT, INSERT, UPDATE, DELETE ON app.polylock_queue TO 'locks'@'%';";

/// The grant that the README recommends for records.
const FOR_RECORDS: &str = "GRANT SELECT, INSERT, UPDATE, DELETE ON app.polylock_record TO 'locks'@'%';";

/// Starts a server whose user `locks` has only these permissions.
fn restricted(kind: Kind, grants: &str) -> Server {
    let server = Server::start(kind, &[]);
    server.sql(&server.options().migration());
    server.sql("REVOKE ALL PRIVILEGES, GRANT OPTION FROM 'locks'@'127.0.0.1'");
    server.sql(&grants.replace('%', "127.0.0.1"));
    server
}

/// Returns the README without its line breaks.
fn readme() -> String {
    include_str!("../../README.md").split_whitespace().collect::<Vec<_>>().join(" ")
}

on_both!(the_documented_permissions_are_enough);
async fn the_documented_permissions_are_enough(kind: Kind) {
    assert!(readme().contains(LEAST), "the README has other grants");
    let server = restricted(kind, LEAST);
    let (backend, other) = (server.backend().await, server.backend().await);
    assert_eq!(backend.guarantees().wakeup, Wakeup::Push);
    let (holder, waiter) = (claim("a"), claim("a"));
    held(&backend, &holder).await;
    assert!(matches!(backend.renew(&holder).await.unwrap(), Renewal::Kept(_)));
    let busy = busy(&other, &waiter).await;
    assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
    let handed_over = busy.notification.expect("a notification").await.expect("the lock");
    assert_eq!(held(&other, &waiter).await.token, handed_over.token);
    assert_eq!(other.release(&waiter).await.unwrap(), Release::Removed);
}

on_both!(only_records_need_another_grant);
async fn only_records_need_another_grant(kind: Kind) {
    assert!(readme().contains(FOR_RECORDS), "the README has another grant");
    let server = restricted(kind, LEAST);
    let backend = server.backend().await;
    let ours = claim("a");
    let version = RecordVersion::new(held(&backend, &ours).await.token, 1);
    let write = RecordWrite::new("", b"done".as_slice(), version);
    let written = backend.write_record(&ours, &write).await.map(drop).unwrap_err();
    let read = backend.read_record(&ours.name, "").await.map(drop).unwrap_err();
    for error in [written, read] {
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
        assert!(error.to_string().contains("polylock_record"), "{error}");
    }
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.names("").await.unwrap(), std::slice::from_ref(&ours.name));
    assert!(backend.evict(&ours.name, ours.owner).await.unwrap());
    assert!(backend.status(&ours.name).await.unwrap().holders[0].evicted);

    server.sql(&FOR_RECORDS.replace('%', "127.0.0.1"));
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
    assert_eq!(backend.read_record(&ours.name, "").await.unwrap().unwrap().value, b"done");
}

on_both!(each_finding_has_the_statement_that_fixes_it);
async fn each_finding_has_the_statement_that_fixes_it(kind: Kind) {
    let server = restricted(kind, &LEAST.replacen("INSERT, UPDATE, ", "", 1));
    server.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 0");
    let backend = server.backend().await;
    let info = backend.server_info().await.unwrap();
    let product = if kind == Kind::Oracle { "MySQL " } else { "MariaDB " };
    assert!(server.sql("SELECT VERSION()").starts_with(info.version.unwrap().strip_prefix(product).unwrap()));
    let found: Vec<_> =
        info.findings.iter().map(|it| (it.is_error, it.remedy.lines().next().unwrap())).collect();
    // A user without any permission on a table cannot tell whether it exists.
    let expected = [
        (true, "GRANT INSERT, UPDATE ON `app`.`polylock` TO 'locks'@'127.0.0.1';"),
        (
            true,
            "GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON `app`.`polylock_record` TO 'locks'@'127.0.0.1';",
        ),
        (
            false,
            "GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON `app`.`polylock_share` TO 'locks'@'127.0.0.1';",
        ),
        (false, "SET GLOBAL innodb_flush_log_at_trx_commit = 1;"),
    ];
    assert_eq!(found, expected);
    follow_advice(&server).await;
}

/// Runs the remedies of all findings. Then checks that no finding is left, and that locks, records and shared locks
/// work.
async fn follow_advice(server: &Server) {
    let findings = server.backend().await.server_info().await.unwrap().findings;
    assert_ne!(findings, []);
    for finding in findings {
        server.sql(&finding.remedy);
    }
    let (backend, ours) = (server.backend().await, claim("a"));
    assert_eq!(backend.server_info().await.unwrap().findings, []);
    held(&backend, &reader("b")).await;
    let version = RecordVersion::new(held(&backend, &ours).await.token, 1);
    let write = RecordWrite::new("", b"done".as_slice(), version);
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
}

on_both!(the_advice_after_an_upgrade_gives_records_and_shared_locks);
async fn the_advice_after_an_upgrade_gives_records_and_shared_locks(kind: Kind) {
    for grants in [LEAST, "GRANT SELECT, INSERT, UPDATE, DELETE ON app.* TO 'locks'@'%'"] {
        let server = restricted(kind, grants);
        server.sql("DROP TABLE polylock_record, polylock_share");
        follow_advice(&server).await;
    }
}

on_both!(the_advice_for_a_statement_binlog_makes_locks_work);
async fn the_advice_for_a_statement_binlog_makes_locks_work(kind: Kind) {
    follow_advice(&Server::start(kind, &["--log-bin=log", "--binlog-format=STATEMENT"])).await;
}

on_both!(a_user_who_may_not_create_the_tables_gets_the_statements);
async fn a_user_who_may_not_create_the_tables_gets_the_statements(kind: Kind) {
    let server = Server::start(kind, &[]);
    server.sql("REVOKE ALL PRIVILEGES, GRANT OPTION FROM 'locks'@'127.0.0.1'");
    server.sql("CREATE TABLE other (x INT); GRANT SELECT ON app.other TO 'locks'@'127.0.0.1'");
    let error = MysqlBackend::connect(server.options()).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
    assert!(error.to_string().contains("`polylock schema`"), "{error}");
    assert!(error.to_string().contains("grant SELECT, INSERT, UPDATE and DELETE"), "{error}");
    // Following the error's advice is enough to make locks work.
    server.sql(&server.options().migration());
    server.sql(&LEAST.replace('%', "127.0.0.1"));
    held(&server.backend().await, &claim("a")).await;

    // The table of records is created by the first request that needs it.
    server.sql("DROP TABLE polylock_record; GRANT INSERT, SELECT ON app.* TO 'locks'@'127.0.0.1'");
    let backend = server.backend().await;
    let error = backend.read_record(&claim("a").name, "").await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
    assert!(error.to_string().contains("`polylock schema`"), "{error}");
}

on_both!(permission_to_create_the_lock_tables_is_enough);
async fn permission_to_create_the_lock_tables_is_enough(kind: Kind) {
    let server = restricted(kind, &LEAST.replace("DELETE", "DELETE, CREATE"));
    server.sql("DROP TABLE polylock, polylock_queue, polylock_record, polylock_fence");
    held(&server.backend().await, &claim("a")).await;
}

on_both!(a_missing_permission_is_a_permanent_error);
async fn a_missing_permission_is_a_permanent_error(kind: Kind) {
    let server = restricted(kind, LEAST);
    let backend = server.backend().await;
    server.sql("REVOKE UPDATE ON app.polylock FROM 'locks'@'127.0.0.1'");
    let error = server.backend().await.acquire(&claim("a")).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
    let error = backend.release(&claim("a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

on_both!(a_wrong_user_password_or_database_is_a_permanent_error);
async fn a_wrong_user_password_or_database_is_a_permanent_error(kind: Kind) {
    let server = Server::start(kind, &[]);
    let at = format!("127.0.0.1:{}", server.port);
    for (url, kind) in [
        (format!("mysql://locks@{at}/app"), ErrorKind::Denied),
        (format!("mysql://locks:wrong-s3cr3t@{at}/app?tls=off"), ErrorKind::Denied),
        (format!("mysql://nobody:s3cr3t@{at}/app?tls=off"), ErrorKind::Denied),
        (format!("mysql://locks:s3cr3t@{at}/mysql?tls=off"), ErrorKind::Denied),
    ] {
        let error = connect(&url).await.map(drop).unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (kind, false), "{url}: {error:?}");
        assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{error:?}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "s3cr3t\n").unwrap();
    connect(&format!("mysql://locks@{at}/app?tls=off&password_file={}", file.path().display()))
        .await
        .unwrap();
}

on_both!(a_foreign_table_is_refused_and_not_changed);
async fn a_foreign_table_is_refused_and_not_changed(kind: Kind) {
    let server = Server::start(kind, &[]);
    let migration = server.options().migration();
    let other = MysqlBackend::connect(server.options().table("locks_2").unwrap()).await.unwrap();
    for (tables, expected) in [
        ("CREATE TABLE polylock (id INT) ENGINE=InnoDB", ErrorKind::ForeignData),
        ("CREATE TABLE polylock (id INT) ENGINE=MyISAM", ErrorKind::Unsupported),
        // These tables have the format of a later release.
        (&migration.replace("format 2", "format 3"), ErrorKind::ForeignData),
    ] {
        server.sql(tables);
        let error = MysqlBackend::connect(server.options()).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (expected, false), "{error}");
        assert_eq!(server.sql("SELECT COUNT(*) FROM polylock").trim(), "0");
        server.sql("DROP TABLE IF EXISTS polylock, polylock_queue");
    }
    held(&other, &claim("a")).await;
}

/// Pretends to be a MySQL server without TLS that logs users in with `plugin`. Returns what the client sends,
/// and its error.
async fn what_a_fake_server_receives(plugin: &str, options: MysqlOptions) -> (Vec<u8>, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let greeting = [
        b"\x0a8.0.40\0\x07\0\0\0abcdefgh\0".as_slice(),
        // The greeting offers protocol 4.1, 20 bytes of salt and a login plugin, but no TLS.
        b"\x01\xa2\x2d\x02\0\x08\0\x15\0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0",
        plugin.as_bytes(),
        b"\0",
    ]
    .concat();
    let fake_server = tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let length = u8::try_from(greeting.len()).unwrap();
        client.write_all(&[&[length, 0, 0, 0], greeting.as_slice()].concat()).await.unwrap();
        let mut received = vec![0; 1000];
        let length = client.read(&mut received).await.unwrap_or(0);
        received.truncate(length);
        received
    });
    let error = MysqlBackend::connect(options.port(port)).await.unwrap_err();
    let mut shown = String::new();
    let mut cause: Option<&dyn Error> = Some(&error);
    while let Some(error) = cause {
        shown += &format!("{error}\n");
        cause = error.source();
    }
    (fake_server.await.unwrap(), shown)
}

#[tokio::test]
async fn a_fake_server_on_another_host_gets_no_password_unless_the_options_allow_it() {
    let options = MysqlOptions::new("127.0.0.2", "app", "locks").password("s3cr3t");
    for plugin in ["mysql_clear_password", "sha256_password", "caching_sha2_password"] {
        let (received, error) = what_a_fake_server_receives(plugin, options.clone()).await;
        assert_eq!(received, b"", "{plugin}");
        assert!(error.contains("only to a verified server") && error.contains("set tls=off"), "{error}");
    }
    // This shows why TLS is the default: a server can ask the client for its password in plain text.
    let (received, _) = what_a_fake_server_receives("mysql_clear_password", options.without_tls()).await;
    assert!(received.windows(6).any(|part| part == b"s3cr3t"), "{received:?}");
}

on_both!(a_table_with_a_trigger_grants_no_lock_without_a_token);
async fn a_table_with_a_trigger_grants_no_lock_without_a_token(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    let ours = claim("a");
    let token = held(&backend, &ours).await.token;
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    server.sql("CREATE TABLE audit (name VARBINARY(255))");
    server.sql(
        "CREATE TRIGGER audit BEFORE UPDATE ON polylock FOR EACH ROW INSERT INTO audit VALUES (NEW.name)",
    );
    let error = backend.acquire(&claim("a")).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::ForeignData, false), "{error}");
    assert!(error.to_string().contains("trigger"), "{error}");
    server.sql("DROP TRIGGER audit; UPDATE polylock SET owner = NULL, deadline = '1970-01-01'");
    assert!(held(&backend, &claim("a")).await.token > token);
}

on_both!(guarantees_depend_on_the_configuration);
async fn guarantees_depend_on_the_configuration(kind: Kind) {
    let server = Server::start(kind, &[]);
    for (value, promised) in [(1, true), (2, true), (0, false)] {
        server.sql(&format!("SET GLOBAL innodb_flush_log_at_trx_commit = {value}"));
        let exclusion = server.backend().await.guarantees().exclusion;
        assert_eq!(exclusion.contains(Fault::ServerRestart), promised, "{value}");
        for never in [Fault::Failover, Fault::ServerClockStep, Fault::DataLoss] {
            assert!(!exclusion.contains(never), "{never}");
        }
    }
    assert!(!(DRIVER.guarantees)().exclusion.contains(Fault::ServerRestart));
}

on_both!(tls_is_verified_against_the_given_roots);
async fn tls_is_verified_against_the_given_roots(kind: Kind) {
    let files = Certificates::self_signed().unwrap();
    let (key, certificate) = (files.file("server.key"), files.file("server.pem"));
    let server = Server::start(kind, &[&format!("--ssl-cert={certificate}"), &format!("--ssl-key={key}")]);
    server.sql("ALTER USER 'locks'@'127.0.0.1' REQUIRE SSL");
    let at = |host: &str, options: &str| format!("mysql://locks:s3cr3t@{host}:{}/app?{options}", server.port);

    let backend = connect(&at("localhost", &format!("ca={certificate}"))).await.unwrap();
    let (ours, waiter) = (claim("a"), claim("a"));
    held(&backend, &ours).await;
    let busy = busy(&backend, &waiter).await;
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    // The notification carries a grant only if the listener was faster than the answer to the release.
    busy.notification.expect("a notification").await;
    held(&backend, &waiter).await;
    connect(&at("127.0.0.1", "tls=encrypt")).await.unwrap();
    for untrusted in [
        at("localhost", "tls=verify"),
        at("127.0.0.1", &format!("ca={certificate}")),
        // The server requires TLS.
        at("localhost", "tls=off"),
    ] {
        let error = connect(&untrusted).await.map(drop).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{untrusted}: {error:?}");
    }
    let error = connect(&at("localhost", "ca=/nowhere.pem")).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");

    let plain = Server::start(kind, &[]);
    let error = connect(&plain.url().replace("tls=off", "tls=verify")).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

/// Collects the logs of all crates at every level.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl Log {
    fn add(&self, text: &str) {
        writeln!(self.0.lock().unwrap(), "{text}").unwrap();
    }
}

impl Visit for &Log {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(&format!("{field}: {value:?}"));
    }
}

impl Subscriber for Log {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.add(span.metadata().name());
        span.record(&mut &*self);
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        values.record(&mut &*self);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        self.add(event.metadata().target());
        event.record(&mut &*self);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

on_both!(no_password_is_shown_by_debug_errors_or_logs);
async fn no_password_is_shown_by_debug_errors_or_logs(kind: Kind) {
    let log = Log::default();
    let _default = tracing::subscriber::set_default(log.clone());

    let server = Server::start(kind, &[]);
    let mut shown = String::new();
    for (user, password) in [("locks", "s3cr3t"), ("locks", "wrong-s3cr3t"), ("nobody", "s3cr3t")] {
        let options =
            MysqlOptions::new("127.0.0.1", "app", user).port(server.port).password(password).without_tls();
        shown += &format!("{options:?}\n");
        match MysqlBackend::connect(options).await {
            Ok(backend) => {
                shown += &format!("{backend:?}\n");
                let locks = Locks::new(backend).unwrap();
                let guard = locks.lock("a").unwrap().acquire().await.unwrap();
                assert!(locks.lock("a").unwrap().try_acquire().await.unwrap_err().is_busy());
                shown += &format!("{guard:?}\n");
                shown += &format!("{:?}\n", guard.release().await);
                shown += &format!("{:?}\n", locks.statistics());
            }
            Err(error) => {
                let mut cause: Option<&dyn Error> = Some(&error);
                while let Some(error) = cause {
                    shown += &format!("{error} {error:?}\n");
                    cause = error.source();
                }
            }
        }
        let url = format!("mysql://{user}:{password}@127.0.0.1:{}/app?tls=off", server.port);
        shown += &format!("{:?}\n", connect(&url).await.map(drop));
    }
    let log = log.0.lock().unwrap().clone();
    assert!(log.contains("message: acquired"), "{log}");
    assert!(!log.contains("s3cr3t"), "{log}");
    assert!(shown.contains("Access denied") && !shown.contains("s3cr3t"), "{shown}");
}

#[tokio::test]
async fn a_server_with_only_an_old_cipher_is_refused_with_a_way_out() {
    let files = Certificates::self_signed().unwrap();
    let (key, certificate) = (
        format!("--ssl-key={}", files.file("server.key")),
        format!("--ssl-cert={}", files.file("server.pem")),
    );
    let server = Server::start(
        Kind::MariaDb,
        &[&key, &certificate, "--tls-version=TLSv1.2", "--ssl-cipher=ECDHE-ECDSA-AES128-SHA"],
    );
    let url = server.url().split('?').next().unwrap().to_owned() + "?connect_timeout=30s";
    let error = connect(&url).await.unwrap_err().to_string();
    assert!(error.contains("tls=off") && error.contains("anyone on the network"), "{error}");
    let error = connect(&format!("{url}&tls=encrypt")).await.unwrap_err().to_string();
    assert!(!error.contains("tls=off"), "{error}");
    connect(&format!("{url}&tls=off")).await.unwrap();
}
