//! Tests passwords, certificates and login settings that change while a client runs.

use std::fs;

use lock_conformance::servers::Certificates;
use lock_mysql::DRIVER;

use crate::{
    rotation::{self, connect_by_file, reconnect, recovers, refusal},
    support::{Kind, Server, connect},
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
    rotation::certificates_are_renewed(&DRIVER, &url, &old, install).await;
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
