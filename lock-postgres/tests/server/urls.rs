//! Connects with the URLs, variables and certificates that hosting services and other clients use.

use std::{fs, os::unix::fs::PermissionsExt};

use lock_conformance::servers::{Certificates, Postgres};
use lock_postgres::{DRIVER, PostgresBackend};

use crate::{
    support::options,
    url_table::{UrlTable, try_url},
};

fn certificates() -> Certificates {
    let certificates = Certificates::with_authority_p256().unwrap();
    certificates.add_unusual().unwrap();
    certificates
}

/// Starts a server that requires TLS. The user `trusted` needs no password, and the user `client` needs a certificate.
fn with_tls(certificates: &Certificates, name: &str) -> Postgres {
    let access = "hostssl all trusted 127.0.0.1/32 trust\nhostssl all client 127.0.0.1/32 cert\n\
                  hostssl all all 127.0.0.1/32 md5";
    let server = Postgres::with_tls(certificates, name, access).unwrap();
    let schema = options(&server, "locks", "polylock").migration();
    let users = "CREATE ROLE trusted LOGIN IN ROLE locks; CREATE ROLE client LOGIN IN ROLE locks;";
    server.sql(&format!("{users} SET ROLE locks; {schema}")).unwrap();
    server
}

fn check(server: &Postgres, certificates: &Certificates, ca: &str, rows: &[(&str, &str)]) {
    let (port, folder) = (server.address().port(), server.socket_folder().display().to_string());
    let words = [
        ("{login}", "locks:secret@{at}/locks".into()),
        ("{local}", "locks:secret@localhost:{port}/locks".into()),
        // polylock treats 127.0.0.2 as a remote host.
        ("{at}", "127.0.0.2:{port}".into()),
        ("{port}", port.to_string()),
        ("{encoded}", folder.replace('/', "%2F")),
        ("{folder}", folder),
    ];
    UrlTable { certificates, password: "secret", ca, words: &words }.check(rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_urls_of_hosting_services_work() {
    if try_url(&DRIVER).await {
        return;
    }
    let certificates = certificates();
    let rows = [
        // Neon
        ("PUBLIC postgresql://{login}?sslmode=require&channel_binding=require", "Verify"),
        // Supabase for Vercel and Prisma
        (
            "postgres://{login}?sslmode=require&supa=base-pooler.x&pgbouncer=true&connection_limit=1",
            "Encrypt",
        ),
        // DigitalOcean
        ("postgresql://{login}?sslmode=require", "Encrypt"),
        // Aiven
        ("postgres://{login}?sslmode=verify-ca&sslrootcert={files}/ca.pem", "VerifyCa"),
        // Azure
        ("postgresql://{at}/locks?user=locks&password=secret&sslmode=require", "Encrypt"),
        // Cloud SQL
        ("postgresql+psycopg://locks:secret@/locks?host={folder}&port={port}", "Socket"),
        ("postgresql+pg8000://locks:secret@/locks?unix_sock={folder}/.s.PGSQL.{port}", "Socket"),
        // Render
        ("PUBLIC postgresql://{login}", "Verify"),
        // PlanetScale
        ("PUBLIC PGSSLROOTCERT=system postgresql://{login}?sslmode=verify-full&sslrootcert=system", "Verify"),
        // Railway, whose certificates are private
        ("postgresql://{login}", "error: &sslrootcert=/path/to/ca.pem"),
    ];
    check(&with_tls(&certificates, "server"), &certificates, "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn security_options_are_obeyed_or_rejected() {
    if try_url(&DRIVER).await {
        return;
    }
    let certificates = certificates();
    let rows = [
        (
            "postgres://{login}?sslmode=require&channel_binding=require",
            "error: not signed by a trusted authority",
        ),
        ("postgres://{login}?sslmode=prefer", "Encrypt"),
        ("postgres://trusted@{at}/locks", "error: the server requires TLS"),
        ("PGSSLMODE=require postgres://trusted@{at}/locks", "Encrypt"),
        ("PGSSLROOTCERT={files}/ca.pem postgres://{login}?sslmode=require", "VerifyCa"),
        ("PGSSLROOTCERT=system postgres://{login}?sslmode=require", "error: must be verify-full"),
        ("PGSSLCRL={files}/ca.pem postgres://{login}?sslmode=require", "error: `PGSSLCRL`"),
        ("PUBLIC postgres://{login}?sslmode=verify-ca", "error: set the option `ca`"),
        ("TMPDIR=. postgres://{login}?sslmode=verify-ca&sslrootcert={files}/ca.pem", "VerifyCa"),
        ("PGCHANNELBINDING=require PUBLIC postgres://{login}?sslmode=require", "Verify"),
        // A CA file must replace the public authorities, because anybody can get a certificate from them.
        (
            "PUBLIC postgres://{login}?sslmode=verify-ca&sslrootcert={files}/self-signed.pem",
            "error: not signed",
        ),
        (
            "PUBLIC postgres://{login}?sslmode=verify-full&sslrootcert={files}/self-signed.pem",
            "error: not signed",
        ),
        ("PUBLIC PGSSLROOTCERT={files}/self-signed.pem postgres://{login}", "error: not signed"),
        ("postgres://client@{at}/locks?sslmode=require", "error: requires a TLS client certificate"),
        ("postgres://{login}?sslmode=require&gssencmode=require", "error: does not support `gssencmode`"),
    ];
    check(&with_tls(&certificates, "server"), &certificates, "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_for_localhost_has_the_same_tls_defaults_as_in_psql() {
    if try_url(&DRIVER).await {
        return;
    }
    let certificates = certificates();
    let rows = [
        ("psql://{local}", "Encrypt"),
        ("pgsql://locks:secret@127.0.0.1:{port}/locks?conn_max_age=60", "Encrypt"),
        ("PGPASSWORD=secret postgres://locks@localhost:{port}/locks", "Encrypt"),
        ("postgres://{local}?sslmode=verify-full", "error: not signed"),
        ("PGSSLMODE=verify-full postgres://{local}", "error: not signed"),
        ("PGSSLROOTCERT=system postgres://{local}", "error: not signed"),
        ("PGSSLROOTCERT={files}/ca.pem postgres://{local}", "Verify"),
    ];
    check(&with_tls(&certificates, "server"), &certificates, "ca.pem", &rows);
    let rows = [("postgres://{local}", "Encrypt")];
    check(&with_tls(&certificates, "version-1"), &certificates, "ca.pem", &rows);

    let rows = [
        ("postgres://{local}", "Off"),
        ("postgres://locks:wrong@localhost:{port}/locks", "error: 28P01"),
        ("postgres://{local}?sslmode=require", "error: does not use TLS"),
        ("PGSSLMODE=require postgres://{local}", "error: does not use TLS"),
        ("PGREQUIRESSL=1 postgres://{local}", "error: does not use TLS"),
        ("PGSSLMODE=require PGPASSWORD=secret postgres://locks@localhost:{port}", "error: does not use TLS"),
    ];
    check(&Postgres::start(&[]).unwrap(), &certificates, "ca.pem", &rows);
    let refuses_tls =
        Postgres::with_tls(&certificates, "server", "hostnossl all all 127.0.0.1/32 md5").unwrap();
    let rows = [("postgres://{local}", "Off"), ("PGSSLMODE=require postgres://{local}", "error: 28000")];
    check(&refuses_tls, &certificates, "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_read_or_named_and_no_temporary_folder_is_needed() {
    if try_url(&DRIVER).await {
        return;
    }
    let certificates = certificates();
    fs::write(certificates.file("empty.crt"), "").unwrap();
    certificates.openssl("x509 -in ca.pem -outform der -out ca.der").unwrap();
    certificates.openssl("x509 -in client.pem -outform der -out client.der").unwrap();
    certificates.openssl("pkcs8 -topk8 -nocrypt -in client.key -outform der -out client.pk8").unwrap();
    let long = "x".repeat(120);
    fs::create_dir(certificates.file(&long)).unwrap();
    let verify_ca = "postgres://{login}?sslmode=verify-ca&sslrootcert={files}/ca.pem";
    let rows = [
        ("postgres://{login}?ca={files}/ca.der", "Verify"),
        ("postgres://{login}?ca={files}/empty.crt", "error: empty.crt\" contains no certificate"),
        ("postgres://{login}?ca=/dev/zero", "error: \"/dev/zero\""),
        ("SSL_CERT_FILE={files}/large.pem postgres://{login}", "error: `SSL_CERT_FILE`"),
        (
            "postgres://client@{at}/locks?tls=encrypt&cert={files}/client.der&key={files}/client.pk8",
            "Encrypt",
        ),
        (&format!("TMPDIR=/nowhere {verify_ca}"), "VerifyCa"),
        (&format!("TMPDIR={{files}}/{long} {verify_ca}"), "VerifyCa"),
    ];
    fs::File::create(certificates.file("large.pem")).unwrap().set_len(5 << 20).unwrap();
    check(&with_tls(&certificates, "server"), &certificates, "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificates_of_the_manual_work() {
    if try_url(&DRIVER).await {
        return;
    }
    let certificates = certificates();
    let rows = [
        ("postgres://{login}?sslmode=require", "Encrypt"),
        (
            "postgres://locks:secret@localhost:{port}/locks?sslmode=verify-full&sslrootcert={files}/ca.pem",
            "Verify",
        ),
        ("postgres://{login}?ca={files}/ca.pem", "error: for another host name"),
        ("postgres://locks:wrong@{at}/locks?sslmode=require", "error: 28P01"),
    ];
    check(&with_tls(&certificates, "version-1"), &certificates, "ca.pem", &rows);
    let rows = [("PUBLIC postgres://{login}", "error: not signed by a trusted authority")];
    check(&with_tls(&certificates, "self-signed"), &certificates, "self-signed.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_host_without_tls_gets_a_password_only_if_the_url_says_so() {
    if try_url(&DRIVER).await {
        return;
    }
    let access = "host all trusted 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 md5";
    let (server, certificates) = (Postgres::with_access(access).unwrap(), certificates());
    server.sql("CREATE ROLE trusted LOGIN IN ROLE locks; CREATE TABLE records (title text)").unwrap();
    for (name, mode) in [(".pgpass", 0o600), ("open", 0o644)] {
        fs::write(certificates.file(name), "*:*:locks:locks:secret\n").unwrap();
        fs::set_permissions(certificates.file(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let rows = [
        ("postgres://{login}", "error: does not use TLS"),
        ("postgres://{login}?sslmode=prefer", "Off"),
        ("postgres://{login}?sslmode=verify-ca&sslrootcert={files}/ca.pem", "error: does not use TLS"),
        ("postgres://{login}?schema=public&sslmode=disable", "error: records was not created by polylock"),
        ("PGSSLMODE=disable postgres://{login}", "error: does not use TLS"),
        ("PGPASSWORD=secret PGPASSFILE=/nowhere postgres://locks@{at}/locks", "error: does not use TLS"),
        ("PGPASSWORD=secret postgres://trusted@{at}/locks", "Off"),
        ("postgres://locks@{at}", "error: does not use TLS"),
        ("postgres://locks@{at}?sslmode=disable&passfile={files}/open", "error: 28P01"),
        ("PGHOST={folder} PGPORT={port} PGUSER=trusted PGDATABASE=locks postgres://", "Socket"),
        ("postgres://locks@{encoded}:{port}/locks?sslmode=require", "Socket"),
    ];
    check(&server, &certificates, "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn pghostaddr_applies_only_if_the_url_has_no_host() {
    if try_url(&DRIVER).await {
        return;
    }
    let server = Postgres::start(&["listen_addresses=127.0.0.1"]).unwrap();
    let rows = [
        ("PGHOSTADDR=127.0.0.2 postgres://{local}", "Off"),
        ("PGHOSTADDR=127.0.0.1 PGHOST={folder} PGPORT={port} postgres://locks:secret@/locks", "Off"),
    ];
    check(&server, &Certificates::self_signed().unwrap(), "ca.pem", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_is_a_word_hides_no_cause() {
    let server = &Postgres::start(&[]).unwrap();
    let options = options(server, "locks", "polylock").connect_timeout(lock_conformance::support::TIMEOUT);
    for (options, cause) in [
        (options.clone().password("password").tls(), "does not use TLS"),
        (options.clone().password("127.0.0.1"), "password authentication failed"),
        (options.password("authentication"), "28P01: (its text is hidden"),
    ] {
        let error = PostgresBackend::connect(options).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
