//! The URLs of MySQL's own clients, and of JDBC, Go, Prisma, Rails, SQLAlchemy and node.

use lock_core::{
    Result,
    backend::{Address, TlsMode, TlsSpelling, Url},
};
use lock_sql::{
    Effect::{self, Mode, Nothing, Tls},
    Syntax,
};

pub(crate) const PORT: u16 = 3306;

pub(crate) const SCHEMES: &[&str] = &[
    "mysql",
    "mariadb",
    "mysql2",
    "trilogy",
    "mysqlgis",
    "mysql-connector",
    "mariadb+mariadbconnector",
    "mariadb+pymysql",
    "mysql+aiomysql",
    "mysql+asyncmy",
    "mysql+mysqlconnector",
    "mysql+mysqldb",
    "mysql+pymysql",
];

const MYSQL: TlsSpelling = TlsSpelling {
    mode: "ssl-mode",
    modes: &[
        ("DISABLED", TlsMode::Off),
        ("PREFERRED", TlsMode::Prefer),
        ("REQUIRED", TlsMode::Encrypt),
        ("VERIFY_CA", TlsMode::VerifyCa),
        ("VERIFY_IDENTITY", TlsMode::Verify),
        // MariaDB's JDBC driver and libpq use the following names for the modes.
        ("disable", TlsMode::Off),
        ("require", TlsMode::Encrypt),
        ("trust", TlsMode::Encrypt),
        ("verify-ca", TlsMode::VerifyCa),
        ("verify-full", TlsMode::Verify),
    ],
    ca: "ssl-ca",
    cert: "ssl-cert",
    key: "ssl-key",
};

pub(crate) const SYNTAX: Syntax = Syntax {
    spellings: &[
        MYSQL,
        TlsSpelling { mode: "ssl_mode", ca: "ssl_ca", cert: "ssl_cert", key: "ssl_key", ..MYSQL },
        TlsSpelling { mode: "sslmode", ca: "sslca", cert: "sslcert", key: "sslkey", ..MYSQL },
        TlsSpelling { mode: "sslMode", ca: "serverSslCert", ..MYSQL },
    ],
    switches: &[
        ("tls", &[("preferred", Mode(TlsMode::Prefer))]),
        (
            "ssl",
            &[
                ("true", Tls),
                ("false", Mode(TlsMode::Off)),
                (r#"{"rejectUnauthorized":true}"#, Mode(TlsMode::Verify)),
                (r#"{"rejectUnauthorized":false}"#, Mode(TlsMode::Encrypt)),
            ],
        ),
        ("useSSL", &[("true", Tls), ("false", Mode(TlsMode::Off))]),
        ("requireSSL", &[("true", Tls), ("false", Nothing)]),
        ("verifyServerCertificate", &[("true", Mode(TlsMode::Verify)), ("false", Nothing)]),
        ("ssl_disabled", &[("true", Mode(TlsMode::Off)), ("false", Tls)]),
        ("ssl_verify_cert", &[("true", Mode(TlsMode::Verify)), ("false", Nothing)]),
        ("ssl_verify_identity", &[("true", Mode(TlsMode::Verify)), ("false", Nothing)]),
        ("enabledTLSProtocols", &[("TLSv1.2", Nothing), ("TLSv1.2,TLSv1.3", Nothing)]),
    ],
    // These options do not matter, because polylock configures its own sessions and does not depend on a time zone.
    ignored: "allowNativePasswords allowPublicKeyRetrieval autoReconnect characterEncoding charset collation \
              connectTimeout encoding interpolateParams loc multiStatements parseTime readTimeout \
              rewriteBatchedStatements serverTimezone socketTimeout timezone useUnicode writeTimeout",
    refused: "ssl-capath ssl-cipher ssl-crl ssl-crlpath sslidentity sslpassword tls-version \
              trustCertificateKeyStoreUrl",
};

/// Returns the server of a URL. `servers` is the part before its path, which the option `socket` overrides.
pub(crate) fn take_server(url: &mut Url, servers: &str) -> Result<Address> {
    if let Some(socket) =
        ["socket", "unix_socket", "socketPath"].into_iter().find_map(|key| url.take_option(key))
    {
        let socket = socket.strip_prefix('(').and_then(|path| path.strip_suffix(')')).unwrap_or(&socket);
        if !socket.starts_with('/') {
            return Err(url.invalid("`socket` must be an absolute path"));
        }
        return Ok(Address::new(socket, PORT));
    }
    if servers.contains(',') {
        return Err(
            url.invalid("it has several servers, but a replica may accept writes; name only the primary")
        );
    }
    let server = servers.strip_prefix("tcp(").and_then(|server| server.strip_suffix(')')).unwrap_or(servers);
    Address::parse(server, PORT)
        .ok_or_else(|| url.invalid("the server must be host, host:port or [IPv6]:port"))
}

/// Returns `VERIFY_CA` if the URL sets `ssl-ca` without a TLS mode, as MySQL's own client does. Verifying the name
/// would fail with the server's automatically generated certificate, which names no host.
pub(crate) fn implied_mode(url: &Url) -> Option<Effect> {
    let mut modes = SYNTAX.spellings.iter().map(|spelling| spelling.mode).chain(["tls"]);
    let is_alone = modes.all(|key| url.option(key).is_none());
    url.option(MYSQL.ca).filter(|file| is_alone && !file.is_empty()).map(|_| Mode(TlsMode::VerifyCa))
}
