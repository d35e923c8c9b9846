//! Errors distinguish a server that is not running from a server, pooler or proxy that closes the connection.

use lock_conformance::{
    relay::Relay,
    servers::{PgBouncer, Postgres},
    support::free_port,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::connect;

/// Starts a proxy that hangs up on the first message that contains `words`.
async fn hanging_up(server: &Postgres, words: &'static str) -> Relay {
    Relay::through(server.address().to_string(), move |mut client, mut server| async move {
        let mut bytes = vec![0; 65536];
        loop {
            let length = client.read(&mut bytes).await?;
            if length == 0 || String::from_utf8_lossy(&bytes[..length]).contains(words) {
                return server.shutdown().await;
            }
            server.write_all(&bytes[..length]).await?;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_hosts_that_all_refuse_the_connection_are_unreachable() {
    let server = &Postgres::start(&["default_transaction_read_only=on"]).unwrap();
    let closed = format!("127.0.0.1:{}", free_port());
    let is_unreachable = async |hosts: &str| connect(hosts, "").await.map(drop).unwrap_err().is_unreachable();
    assert!(is_unreachable(&closed).await);
    assert!(is_unreachable(&format!("{closed},127.0.0.1:{}", free_port())).await);
    assert!(!is_unreachable(&format!("{},{closed}", server.address())).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_on_which_a_proxy_hangs_up_is_named() {
    let server = &Postgres::start(&[]).unwrap();
    for (words, request) in [
        ("client_encoding", "login"),
        ("pg_namespace", "reading the schema"),
        ("CREATE TABLE", "creating the schema"),
        ("synchronous_standby_names", "reading the server's settings"),
    ] {
        let proxy = hanging_up(server, words).await;
        let error = connect(&proxy.address, "").await.map(drop).unwrap_err();
        assert!(!error.is_unreachable() && error.to_string().contains(request), "{request}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_refusal_of_a_pooler_points_to_the_pooler() {
    let pooler = PgBouncer::start().unwrap();
    let error = connect(&pooler.address().to_string(), "options=-c%20jit%3Doff").await.map(drop).unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("pooler"), "{error}");
}
