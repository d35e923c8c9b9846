//! Tests passwords, certificates and login settings that change while a client runs.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use lock_conformance::{
    servers::{Certificates, Postgres},
    support::until,
};
use lock_core::backend::{Backend, TlsMode, Url};
use lock_postgres::DRIVER;

use crate::credentials::{self, connect_by_file, reconnect, recovers, refusal};

async fn connect(url: &str) -> lock_core::Result<Box<dyn Backend>> {
    (DRIVER.connect)(Url::parse(&format!("{url}&connect_timeout=30"))?).await
}

/// Replaces files in the server's data directory, and waits until the server has read them.
async fn reload(server: &Postgres, files: &[(&str, &str)]) {
    let data = server.sql("SHOW data_directory").unwrap();
    for (name, contents) in files {
        fs::write(Path::new(data.trim()).join(name), contents).unwrap();
    }
    let loaded = || server.sql("SELECT pg_conf_load_time()").unwrap();
    let before = loaded();
    server.sql("SELECT pg_reload_conf()").unwrap();
    until("the server has reloaded its files", || loaded() != before).await;
}

async fn set_access(server: &Postgres, rule: &str) {
    reload(server, &[("pg_hba.conf", &format!("local all all trust\n{rule}\n"))]).await;
}

fn write_passfile(file: &str, password: &str) {
    fs::write(file, format!("*:*:*:*:{password}\n")).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

fn file_beside(server: &Postgres) -> String {
    server.socket_folder().join("file").display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed() {
    let old = Certificates::with_authority_p256().unwrap();
    let server =
        &Postgres::with_tls(&old, "server", "hostssl all all all trust clientcert=verify-ca").unwrap();
    let install = async |new: &Certificates| {
        let [ca, certificate, key] =
            ["ca.pem", "server.pem", "server.key"].map(|name| fs::read_to_string(new.file(name)).unwrap());
        reload(server, &[("ca.crt", &ca), ("server.crt", &certificate), ("server.key", &key)]).await;
    };
    let url = format!("postgres://locks@localhost:{}/locks", server.address().port());
    credentials::certificates_are_renewed(&DRIVER, &url, &old, install).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pgpass_and_the_authentication_method_change() {
    let server = &Postgres::start(&[]).unwrap();
    let file = file_beside(server);
    write_passfile(&file, "secret");
    let backend =
        connect(&format!("postgres://locks@{}/locks?passfile={file}", server.address())).await.unwrap();
    fs::remove_file(&file).unwrap();
    reconnect(&backend).await.expect("the last password");

    server.sql("SET password_encryption = 'scram-sha-256'; ALTER ROLE locks PASSWORD 'second'").unwrap();
    set_access(server, "host all all all scram-sha-256").await;
    refusal(&backend).await;
    write_passfile(&file, "second");
    recovers(&backend).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_follows_a_server_that_begins_to_require_tls() {
    let certificates = Certificates::with_authority_p256().unwrap();
    let server = &Postgres::with_tls(&certificates, "server", "host all all all trust").unwrap();
    let url = format!("postgres://locks@{}/locks?passfile=/nowhere", server.address());
    let (default, plain) = (connect(&url).await.unwrap(), connect(&format!("{url}&tls=off")).await.unwrap());
    set_access(server, "hostssl all all all trust").await;
    reconnect(&default).await.unwrap();
    assert_eq!(default.server_info().await.unwrap().tls, Some(TlsMode::Encrypt));
    refusal(&plain).await;
}

/// The default TLS mode depends on whether there is a password.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_loses_its_password_keeps_tls() {
    let certificates = Certificates::with_authority_p256().unwrap();
    let server = &Postgres::with_tls(&certificates, "server", "host all all all md5").unwrap();
    let file = file_beside(server);
    write_passfile(&file, "secret");
    let backend =
        connect(&format!("postgres://locks@{}/locks?passfile={file}", server.address())).await.unwrap();
    set_access(server, "hostssl all all all md5\nhostnossl all all all trust").await;
    write_passfile(&file, "wrong");
    refusal(&backend).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_file_can_change_the_user_but_not_the_database() {
    let server = &Postgres::start(&[]).unwrap();
    server
        .sql("SET password_encryption = md5; CREATE ROLE next LOGIN PASSWORD 'second' IN ROLE locks")
        .unwrap();
    let file = file_beside(server);
    // Without a path, the database has the name of the user.
    for (path, sessions) in [("", "locks\tlocks\n"), ("/locks", "next\tlocks\n")] {
        let url =
            |login| format!("postgres://{login}@{}{path}?ssl=false&connect_timeout=30", server.address());
        let backend = connect_by_file(&DRIVER, &file, &url("locks:secret")).await;
        fs::write(&file, url("next:second")).unwrap();
        reconnect(&backend).await.unwrap();
        let newest = "SELECT usename, datname FROM pg_stat_activity WHERE application_name = 'polylock' \
                      ORDER BY backend_start DESC LIMIT 1";
        assert_eq!(server.sql(newest).unwrap(), sessions);
        backend.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_refuses_the_client_does_not_hide_the_primary() {
    let certificates = Certificates::with_authority_p256().unwrap();
    let primary = &Postgres::with_tls(&certificates, "server", "host all all all md5").unwrap();
    let without_tls = Postgres::start(&[]).unwrap();
    let hosts = format!("{},{}", without_tls.address(), primary.address());
    let backend = connect(&format!("postgres://locks:secret@{hosts}/locks?tls=encrypt")).await.unwrap();
    set_access(primary, "host all all all reject").await;
    assert!(refusal(&backend).await.to_string().contains("28000"));
}
