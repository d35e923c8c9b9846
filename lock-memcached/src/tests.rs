//! The backend behind a proxy that changes the server's answers or hangs up.

use std::net::SocketAddr;

use lock_conformance::{
    Server,
    servers::{Memcached, free_address},
    support::TIMEOUT,
};
use lock_core::{
    ErrorKind, Name, Result,
    backend::{Backend, Claim, Owner},
};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::{MemcachedBackend, MemcachedOptions, connection::read_line};

/// Starts a proxy that passes each line of an answer through `edit`, and hangs up if that returns `None`.
async fn proxy(server: &Memcached, edit: fn(String) -> Option<String>) -> SocketAddr {
    let (listener, server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), server.wire().unwrap());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (answers, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
            tokio::spawn(async move {
                let mut answers = BufReader::new(answers);
                while let Some(line) = read_line(&mut answers).await.ok().and_then(edit) {
                    let _ = to_client.write_all(format!("{line}\r\n").as_bytes()).await;
                }
            });
        }
    });
    address
}

async fn acquire(address: SocketAddr) -> Result<()> {
    let options = MemcachedOptions::new("127.0.0.1").port(address.port()).connect_timeout(TIMEOUT);
    let backend = MemcachedBackend::connect(options).await?;
    let claim = Claim::new(Name::new("a")?, Owner::random()?, TIMEOUT);
    timeout(TIMEOUT, backend.acquire(&claim)).await.expect("the request ends").map(drop)
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn a_request_fails_if_a_proxy_hides_that_cas_is_disabled() {
    let server = Memcached::start_with(&["-C"]).unwrap();
    let proxy = proxy(&server, |line| Some(line.replace("cas_enabled no", "cas_enabled yes"))).await;
    let error = acquire(proxy).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unsupported && error.to_string().contains("-C"), "{error}");
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn only_a_server_that_accepts_no_connection_is_unreachable() {
    let refused = acquire(free_address().unwrap()).await.unwrap_err();
    assert!(refused.is_unreachable(), "{refused:?}");

    let server = Memcached::start().unwrap();
    for (proxy, request) in [
        (proxy(&server, |_| None).await, "`stats`"),
        (proxy(&server, |line| (!line.starts_with("HD")).then_some(line)).await, "`ms`"),
    ] {
        let error = acquire(proxy).await.unwrap_err();
        assert!(!error.is_unreachable() && error.to_string().contains(request), "{error:?}");
    }
}
