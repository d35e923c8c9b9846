use std::{io, net::IpAddr};

use async_trait::async_trait;
use lock_core::{
    ErrorKind,
    backend::{Address, TlsMode},
};
use lock_sql::{Class, Dialect, Handshake, Settings, TlsStream};
use sqlx::{
    error::DatabaseError,
    postgres::{PgConnectOptions, PgDatabaseError, PgSslMode},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::error_codes;
use crate::url;

/// The message that asks for TLS: its length, and its code.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// The [`Dialect`] of PostgreSQL.
#[derive(Debug)]
pub(crate) struct Postgres;

#[async_trait]
impl Dialect for Postgres {
    type Options = PgConnectOptions;

    const NAME: &'static str = "PostgreSQL";

    fn class(error: &dyn DatabaseError) -> Class {
        error_codes::class(&error.code().unwrap_or_default(), error.message())
    }

    fn describe(error: &dyn DatabaseError) -> (String, ErrorKind, &'static str) {
        let code = error.code().unwrap_or_default();
        let meaning = error_codes::standard_code(&code, error.message());
        (code.to_string(), error_codes::kind(meaning), error_codes::hint(meaning))
    }

    fn rejects_password(error: &dyn DatabaseError) -> bool {
        // LDAP and PAM share their code with other refusals. The name of the routine identifies them in every language,
        // whereas a pooler sends only a text.
        error.code().is_some_and(|code| code == "28P01")
            || error.try_downcast_ref().and_then(PgDatabaseError::routine) == Some("auth_failed")
            || error.message().contains("authentication failed")
    }

    fn configure(mut options: PgConnectOptions, settings: Settings<'_>) -> PgConnectOptions {
        if let Some(server) = settings.server {
            options = options.host(&server.host).port(server.port);
            // The driver recognises a socket only by a leading slash, so an abstract socket must be set explicitly.
            if server.host.starts_with('\0') {
                options = options.socket(&server.host);
            }
        }
        if let Some(password) = settings.password {
            options = options.password(password);
        }
        if let Some(pem) = settings.ca {
            options = options.ssl_root_cert_from_pem(pem);
        }
        if let Some((certificate, key)) = settings.client {
            options = options.ssl_client_cert_from_pem(certificate).ssl_client_key_from_pem(key);
        }
        let Some(mode) = settings.mode else {
            // Set the unchanged mode again, because that discards the certificates that the driver has cached for the
            // application's pool.
            let mode = options.get_ssl_mode();
            return options.ssl_mode(mode);
        };
        options.ssl_mode(match mode {
            TlsMode::Off => PgSslMode::Disable,
            TlsMode::Prefer => PgSslMode::Prefer,
            TlsMode::Encrypt => PgSslMode::Require,
            _ => PgSslMode::VerifyFull,
        })
    }

    fn with_user(options: PgConnectOptions, user: &str) -> PgConnectOptions {
        options.username(user)
    }

    /// Sets the address, which also overrides any address that the driver has read from `PGHOSTADDR`.
    fn with_address(options: PgConnectOptions, address: IpAddr) -> PgConnectOptions {
        options.hostaddr(address)
    }

    fn has_host(options: &PgConnectOptions, host: &str) -> bool {
        options.get_host() == host
    }

    fn mode(options: &PgConnectOptions) -> TlsMode {
        match options.get_ssl_mode() {
            PgSslMode::Disable | PgSslMode::Allow => TlsMode::Off,
            PgSslMode::Prefer => TlsMode::Prefer,
            PgSslMode::Require => TlsMode::Encrypt,
            PgSslMode::VerifyCa => TlsMode::VerifyCa,
            PgSslMode::VerifyFull => TlsMode::Verify,
        }
    }

    fn socket_in(folder: &str) -> (Address, String) {
        (Address::new(folder, url::PORT), format!("{folder}/.s.PGSQL.{}", url::PORT))
    }

    async fn start_tls(handshake: Handshake<'_>) -> io::Result<Option<TlsStream>> {
        let Handshake { mut server, host, connector, .. } = handshake;
        server.write_all(&SSL_REQUEST).await?;
        // Read exactly one byte, so that injected plain text cannot be mistaken for data that arrived over TLS.
        match server.read_u8().await? {
            b'S' => connector.connect(host, server).await.map(Some),
            b'N' => Ok(None),
            _ => Err(io::Error::other("the server did not answer the request for TLS")),
        }
    }
}
