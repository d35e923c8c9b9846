use std::{io, net::IpAddr};

use async_trait::async_trait;
use lock_core::{
    ErrorKind,
    backend::{Address, TlsMode},
};
use lock_sql::{Class, Dialect, Handshake, Settings, TlsStream, is_socket};
use sqlx::{
    error::DatabaseError,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use crate::{
    connection::{error_codes, handshake},
    url,
};

/// The [`Dialect`] of MySQL and MariaDB.
#[derive(Debug)]
pub(crate) struct Mysql;

#[async_trait]
impl Dialect for Mysql {
    type Options = MySqlConnectOptions;

    const NAME: &'static str = "MySQL";

    fn class(error: &dyn DatabaseError) -> Class {
        error_codes::class(error_codes::number(error))
    }

    fn describe(error: &dyn DatabaseError) -> (String, ErrorKind, &'static str) {
        let number = error_codes::number(error);
        (number.to_string(), error_codes::kind(number), error_codes::hint(number))
    }

    fn rejects_password(error: &dyn DatabaseError) -> bool {
        error_codes::rejects_password(error_codes::number(error))
    }

    fn configure(options: MySqlConnectOptions, settings: Settings<'_>) -> MySqlConnectOptions {
        // Turn off the driver's own session setup, because `session.sql` sets everything in one request.
        let mut options =
            options.pipes_as_concat(false).no_engine_substitution(false).timezone(None).set_names(false);
        // polylock needs `rows_affected` to count matched rows, even if the application's pool counts only changed
        // rows.
        options = options.found_rows(true);
        if let Some(server) = settings.server {
            let Address { host, port, .. } = server;
            options = if is_socket(server) { options.socket(host) } else { options.host(host).port(*port) };
        }
        if let Some(password) = settings.password {
            options = options.password(password);
            // Logins with a token need this plugin. Behind the relay, `handshake` answers in place of the driver.
            if settings.mode == Some(TlsMode::Verify) {
                options = options.enable_cleartext_plugin(true);
            }
        }
        if let Some(pem) = settings.ca {
            options = options.ssl_ca_from_pem(pem);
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
            TlsMode::Off => MySqlSslMode::Disabled,
            TlsMode::Prefer => MySqlSslMode::Preferred,
            TlsMode::Encrypt => MySqlSslMode::Required,
            // The driver gets this mode only for a Unix socket. Over TCP, the relay handles it.
            TlsMode::VerifyCa => MySqlSslMode::VerifyCa,
            _ => MySqlSslMode::VerifyIdentity,
        })
    }

    fn with_user(options: MySqlConnectOptions, user: &str) -> MySqlConnectOptions {
        options.username(user)
    }

    fn with_address(options: MySqlConnectOptions, address: IpAddr) -> MySqlConnectOptions {
        let name = options.get_host().to_owned();
        options.host(&address.to_string()).tls_sni_servername(&name)
    }

    fn mode(options: &MySqlConnectOptions) -> TlsMode {
        match options.get_ssl_mode() {
            MySqlSslMode::Disabled => TlsMode::Off,
            MySqlSslMode::Preferred => TlsMode::Prefer,
            MySqlSslMode::Required => TlsMode::Encrypt,
            MySqlSslMode::VerifyCa => TlsMode::VerifyCa,
            MySqlSslMode::VerifyIdentity => TlsMode::Verify,
        }
    }

    fn socket_in(folder: &str) -> (Address, String) {
        let socket = format!("{folder}/socket");
        (Address::new(&socket, url::PORT), socket)
    }

    async fn start_tls(handshake: Handshake<'_>) -> io::Result<Option<TlsStream>> {
        handshake::start_tls(handshake).await
    }
}
