//! Tests logins with a token, for which the server asks in plain text.
//!
//! The server packages that the tests install have no such plugin, so a small server plays the login.

use std::{io, sync::Arc};

use lock_conformance::servers::Certificates;
use lock_core::{Error, ErrorKind};
use lock_mysql::{MysqlBackend, MysqlOptions};
use sqlx::MySqlPool;
use tokio::{io::AsyncWriteExt, net::TcpListener};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

use crate::support::{connect, read_packet};

const GREETING: &[u8] = b"\x0a8.4.0\0\x01\0\0\0salt1234\0\x09\xaa\x2d\x02\0\x08\0\x15\0\0\0\0\0\0\0\0\0\0\
                          salt56789012\0mysql_native_password\0";

fn packet(number: u8, contents: &[u8]) -> Vec<u8> {
    [&[contents.len() as u8, 0, 0, number], contents].concat()
}

/// Asks one client to switch to this plugin, and then refuses it. Returns what the client has sent to the plugin.
async fn serve(listener: &TcpListener, files: &Certificates, plugin: &str) -> io::Result<Vec<u8>> {
    let chain = vec![CertificateDer::from_pem_file(files.file("server.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(files.file("server.key")).unwrap();
    #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
    let config = ServerConfig::builder_with_provider(ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));

    let (mut client, _) = listener.accept().await?;
    client.write_all(&packet(0, GREETING)).await?;
    read_packet(&mut client).await?;
    let mut client = tls.accept(client).await?;
    read_packet(&mut client).await?;
    client.write_all(&packet(3, &[b"\xfe", plugin.as_bytes(), b"\0"].concat())).await?;
    let token = read_packet(&mut client).await?.split_off(4);
    client.write_all(&packet(5, b"\xff\x15\x04#28000Access denied")).await?;
    client.shutdown().await.map(|()| token)
}

/// Returns what the server has received, and the client's error. `CA` in the options stands for the server's authority.
async fn log_in(plugin: &str, options: &str, is_pool: bool) -> (Option<Vec<u8>>, Error) {
    let (files, listener) =
        (Certificates::with_authority_p256().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (port, options) =
        (listener.local_addr().unwrap().port(), options.replace("CA", &files.file("ca.pem")));
    let url = format!("mysql://app:t0k3n@localhost:{port}/app?connect_timeout=30&{options}");
    let client = async {
        if !is_pool {
            return connect(&url).await.map(drop);
        }
        MysqlBackend::connect(MysqlOptions::from_pool(MySqlPool::connect_lazy(&url).unwrap())).await.map(drop)
    };
    let (token, connected) = tokio::join!(serve(&listener, &files, plugin), client);
    (token.ok(), connected.unwrap_err())
}

#[tokio::test]
async fn a_verified_server_gets_the_token() {
    let (token, error) = log_in("mysql_clear_password", "tls=verify&ca=CA", false).await;
    assert_eq!(token.as_deref(), Some(&b"t0k3n\0"[..]), "{error}");
}

#[tokio::test]
async fn any_other_login_fails_for_good_and_sends_no_token() {
    for (plugin, options, is_pool, explanation) in [
        ("mysql_clear_password", "tls=verify-ca&ca=CA", false, "ssl-mode=VERIFY_IDENTITY"),
        ("mysql_clear_password", "tls=encrypt", false, "ssl-mode=VERIFY_IDENTITY"),
        ("mysql_clear_password", "ssl-mode=VERIFY_IDENTITY&ssl-ca=CA", true, "enable_cleartext_plugin"),
        ("dialog", "tls=verify&ca=CA", false, "dialog"),
    ] {
        let (token, error) = log_in(plugin, options, is_pool).await;
        assert_eq!((token, error.kind()), (None, ErrorKind::Denied), "{options}: {error}");
        assert!(error.to_string().contains(explanation), "{options}: {error}");
    }
}
