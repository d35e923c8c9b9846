//! Connects with the URLs and certificates that hosting services and other clients use.

use std::fs;

use lock_conformance::servers::Certificates;
use lock_mysql::DRIVER;

use crate::{
    support::{Kind, Server},
    url_table::{UrlTable, try_url},
};

/// polylock treats the second address as a remote host.
const BIND: &str = "--bind-address=127.0.0.1,127.0.0.2";

/// A server and its certificates.
struct Hosted(Server, Certificates);

impl Hosted {
    /// Starts a server that requires TLS, and has the certificate of this name.
    fn with_tls(kind: Kind, name: &str) -> Self {
        let certificates = Certificates::with_authority_p256().unwrap();
        certificates.add_unusual().unwrap();
        let file = |option: &str, file: &str| format!("--ssl-{option}={}", certificates.file(file));
        let (certificate, key) = (file("cert", &format!("{name}.pem")), file("key", &format!("{name}.key")));
        let options = [&*certificate, &key, &file("ca", "ca.pem"), "--require-secure-transport=ON", BIND];
        Self(Server::start(kind, &options), certificates)
    }

    fn check(&self, rows: &[(&str, &str)]) {
        let Self(server, certificates) = self;
        let words = [
            ("{login}", "locks:s3cr3t@127.0.0.2:{port}/app".into()),
            ("{local}", "locks:s3cr3t@localhost:{port}/app".into()),
            ("{port}", server.port.to_string()),
            ("{socket}", server.sql("SELECT @@socket").trim().into()),
        ];
        UrlTable { certificates, password: "s3cr3t", ca: "ca.pem", words: &words }.check(rows);
    }
}

on_both!(the_urls_of_hosting_services_work);
async fn the_urls_of_hosting_services_work(kind: Kind) {
    if try_url(&DRIVER).await {
        return;
    }
    let hosted = Hosted::with_tls(kind, "server");
    hosted.0.sql("CREATE USER locks@localhost IDENTIFIED BY 's3cr3t'; GRANT ALL ON app.* TO locks@localhost");
    hosted.check(&[
        // DigitalOcean and Aiven
        ("mysql://{login}?ssl-mode=REQUIRED", "Encrypt"),
        // PlanetScale for Prisma, node and Go
        ("PUBLIC mysql://{login}?sslaccept=strict", "Verify"),
        (r#"PUBLIC mysql://{login}?ssl={"rejectUnauthorized":true}"#, "Verify"),
        ("PUBLIC mysql://locks:s3cr3t@tcp(127.0.0.1:{port})/app?tls=true&interpolateParams=true", "Verify"),
        // TiDB for SQLAlchemy and Rails
        (
            "mysql+pymysql://{login}?ssl_ca={files}/ca.pem&ssl_verify_cert=true&ssl_verify_identity=true",
            "Verify",
        ),
        ("PUBLIC mysql2://{login}?ssl_mode=verify_identity&encoding=utf8mb4&pool=5", "Verify"),
        // Azure for JDBC
        (
            "PUBLIC mysql://127.0.0.1:{port}/app?user=locks&password=s3cr3t&useSSL=true&serverTimezone=UTC",
            "Verify",
        ),
        // RDS for Prisma
        ("mysql://{login}?sslcert={files}/ca.pem&sslaccept=strict", "Verify"),
        // Cloud SQL
        ("mysql+pymysql://locks:s3cr3t@/app?unix_socket={socket}", "Socket"),
        // Railway, whose certificates are private
        ("mysql://{login}", "error: &ssl-ca=/path/to/ca.pem"),
    ]);
}

on_both!(security_options_are_obeyed_or_rejected);
async fn security_options_are_obeyed_or_rejected(kind: Kind) {
    if try_url(&DRIVER).await {
        return;
    }
    let hosted = Hosted::with_tls(kind, "server");
    hosted.0.sql("ALTER USER 'others'@'127.0.0.1' REQUIRE X509");
    let client =
        "mysql://others:s3cr3t@127.0.0.1:{port}/app?ssl-cert={files}/client.pem&ssl-key={files}/client.key";
    hosted.check(&[
        // At the first login, MySQL asks for the password itself.
        ("mysql://{login}?ssl-ca={files}/ca.pem", "VerifyCa"),
        ("mysql://locks:wrong@127.0.0.1:{port}/app?ssl-ca={files}/ca.pem", "error: 1045"),
        // A CA file must replace the public authorities, because anybody can get a certificate from them.
        ("PUBLIC mysql://{login}?ssl-mode=VERIFY_CA&ssl-ca={files}/self-signed.pem", "error: not signed"),
        (
            "PUBLIC mysql://{login}?ssl-mode=VERIFY_IDENTITY&ssl-ca={files}/self-signed.pem",
            "error: not signed",
        ),
        ("mysql://{login}?sslaccept=strict", "error: not signed"),
        ("TMPDIR=/nowhere mysql://{login}?ssl-ca={files}/ca.pem", "VerifyCa"),
        ("mysql://{login}?ca=/dev/null", "error: \"/dev/null\" contains no certificate"),
        ("mysql-connector://{local}", "Encrypt"),
        ("mysql://{local}?ssl-mode=VERIFY_IDENTITY", "error: not signed"),
        ("mysql://{login}?ssl-mode=PREFERRED", "Encrypt"),
        ("mysql://{login}?useSSL=false", "error: the server requires TLS"),
        (&format!("{client}&ssl-mode=REQUIRED"), "Encrypt"),
        (&format!("{client}&ssl-ca={{files}}/ca.pem"), "VerifyCa"),
        ("mysql://others:s3cr3t@127.0.0.1:{port}/app?ssl-mode=REQUIRED", "error: a client certificate"),
    ]);
}

on_both!(a_certificate_of_version_1_works);
async fn a_certificate_of_version_1_works(kind: Kind) {
    if try_url(&DRIVER).await {
        return;
    }
    Hosted::with_tls(kind, "version-1").check(&[
        ("mysql://{login}?tls=encrypt", "Encrypt"),
        ("mysql://{login}?ca={files}/ca.pem", "error: for another host name"),
    ]);
}

on_both!(a_server_without_tls_says_so);
async fn a_server_without_tls_says_so(kind: Kind) {
    if try_url(&DRIVER).await {
        return;
    }
    let server =
        Server::start(kind, &[if kind == Kind::Oracle { "--tls-version=" } else { "--skip-ssl" }, BIND]);
    let certificates = Certificates::self_signed().unwrap();
    fs::copy(certificates.file("server.pem"), certificates.file("self-signed.pem")).unwrap();
    Hosted(server, certificates).check(&[
        ("mysql://{login}?charset=utf8mb4", "error: does not use TLS"),
        ("mysql://{login}?ssl-ca={files}/server.pem", "error: does not use TLS"),
        ("mysql://{login}?tls=preferred", "Off"),
        ("mysql://{local}", "Off"),
        ("mysqlgis://locks:s3cr3t@127.0.0.1:{port}/app", "Off"),
        ("mysql://{local}?ssl-mode=REQUIRED", "error: does not use TLS"),
    ]);
}

mod full {
    use super::*;

    #[tokio::test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_user_with_sha256_password_logs_in_to_a_verified_server() {
        if try_url(&DRIVER).await {
            return;
        }
        let hosted = Hosted::with_tls(Kind::Oracle, "server");
        hosted.0.sql("ALTER USER 'locks'@'127.0.0.1' IDENTIFIED WITH sha256_password BY 's3cr3t'");
        hosted.check(&[
            ("mysql://{login}?ca={files}/ca.pem", "Verify"),
            ("mysql://{login}?ssl-ca={files}/ca.pem", "VerifyCa"),
        ]);
    }
}
