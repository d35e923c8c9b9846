//! Tests passwords, certificates and login settings that change while a client runs.

use std::{fs, time::Duration};

use futures_util::future::try_join_all;
use lock_conformance::servers::Certificates;
use lock_core::backend::Backend;
use lock_mysql::DRIVER;
use tokio::time::{sleep, timeout};

use crate::{
    credentials::{self, connect_by_file, reconnect, recovers, refusal},
    support::{Kind, Server, connect, held, lasting, until},
};

fn with_tls(kind: Kind) -> (Server, Certificates) {
    let certificates = Certificates::with_authority_p256().unwrap();
    fs::copy(certificates.file("ca.pem"), certificates.file("server-ca.pem")).unwrap();
    let option = |key: &str, file: &str| format!("--ssl-{key}={}", certificates.file(file));
    let options =
        [&*option("cert", "server.pem"), &option("key", "server.key"), &option("ca", "server-ca.pem")];
    (Server::start(kind, &options), certificates)
}

on_both!(certificates_are_renewed);
async fn certificates_are_renewed(kind: Kind) {
    let (server, old) = with_tls(kind);
    server.sql("ALTER USER 'locks'@'127.0.0.1' REQUIRE X509");
    let install = async |new: &Certificates| {
        for (from, to) in
            [("ca.pem", "server-ca.pem"), ("server.pem", "server.pem"), ("server.key", "server.key")]
        {
            fs::copy(new.file(from), old.file(to)).unwrap();
        }
        server.sql(if kind == Kind::MariaDb { "FLUSH SSL" } else { "ALTER INSTANCE RELOAD TLS" });
    };
    let url = format!("mysql://locks:s3cr3t@localhost:{}/app", server.port);
    credentials::certificates_are_renewed(&DRIVER, &url, &old, install).await;
}

on_both!(a_client_follows_a_server_that_begins_to_require_tls);
async fn a_client_follows_a_server_that_begins_to_require_tls(kind: Kind) {
    let (server, _certificates) = with_tls(kind);
    server.sql("ALTER USER 'locks'@'127.0.0.1' IDENTIFIED BY ''");
    let url = format!("mysql://locks@127.0.0.1:{}/app?connect_timeout=30", server.port);
    let (default, plain) = (connect(&url).await.unwrap(), connect(&format!("{url}&tls=off")).await.unwrap());
    server.sql("SET GLOBAL require_secure_transport = ON");
    reconnect(&default).await.unwrap();
    refusal(&plain).await;
}

on_both!(a_url_file_can_change_the_user);
async fn a_url_file_can_change_the_user(kind: Kind) {
    let (server, file) = (Server::start(kind, &[]), tempfile::NamedTempFile::new().unwrap());
    let url = format!("{}&connect_timeout=30", server.url());
    let backend = connect_by_file(&DRIVER, file.path().to_str().unwrap(), &url).await;
    server.sql("DROP USER 'locks'@'127.0.0.1'; ALTER USER 'others'@'127.0.0.1' IDENTIFIED BY 'second'");
    let before = server.status("Aborted_connects");
    for _ in 0..100 {
        refusal(&backend).await;
    }
    assert!(server.status("Aborted_connects") - before < 20, "most requests repeat the last refusal");
    fs::write(&file, url.replace("locks:s3cr3t", "others:second")).unwrap();
    recovers(&backend).await;
}

/// MariaDB can block an account after a few wrong passwords, and the application may use the same account.
#[tokio::test]
async fn a_refused_password_is_not_repeated_while_a_connection_works() {
    let (server, file) = (Server::start(Kind::MariaDb, &[]), tempfile::NamedTempFile::new().unwrap());
    let (url, ours) = (format!("{}&connect_timeout=30", server.url()), lasting("a"));
    let backend = connect_by_file(&DRIVER, file.path().to_str().unwrap(), &url).await;
    sleep(Duration::from_secs(10)).await;
    until("the idle client has one connection", || server.connections() == 1).await;
    server.sql("ALTER USER 'locks'@'127.0.0.1' IDENTIFIED BY 'second'");
    let before = server.status("Aborted_connects");
    held(&backend, &ours).await;
    until("the holder has asked for a second connection", || server.status("Aborted_connects") > before)
        .await;

    // Neither the pool's timer nor a queue of requests may cause another login.
    for _ in 0..4 {
        sleep(Duration::from_secs(3)).await;
        let requests = try_join_all((0..200).map(|_| backend.status(&ours.name)));
        timeout(crate::support::TIMEOUT, requests).await.unwrap().unwrap();
    }
    assert_eq!(server.status("Aborted_connects"), before + 1);
    fs::write(&file, url.replace("s3cr3t", "second")).unwrap();
    until("the new password is used", || server.connections() == 2).await;
}
