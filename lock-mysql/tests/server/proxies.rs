//! Tests proxies that send reads to a replica, hold back results, or close connections.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use futures_util::future::join_all;
use lock_conformance::relay::Relay;
use lock_core::backend::{Backend, Mutex, Renewal, Shares};
use lock_mysql::MysqlBackend;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::{
    records::written,
    support::{Kind, Server, TIMEOUT, connect, held, lasting, read_packet, subscribed, until},
};

/// Starts a proxy, and returns its port. It closes the connection if `forwards` returns `false` for a client's packet.
/// `forwards` gets the packet without its header, and may change it.
pub(crate) async fn proxy(
    server: &Server,
    forwards: impl Fn(&mut Vec<u8>) -> bool + Clone + Send + 'static,
) -> u16 {
    let relay = Relay::through(format!("127.0.0.1:{}", server.port), move |mut client, mut server| {
        let forwards = forwards.clone();
        async move {
            loop {
                let mut packet = read_packet(&mut client).await?;
                let mut payload = packet.split_off(4);
                if !forwards(&mut payload) {
                    // Makes the server close the connection without sending an error first.
                    return server.write_all(&[1, 0, 0, 0, 1]).await;
                }
                packet[..3].copy_from_slice(&payload.len().to_le_bytes()[..3]);
                packet.extend(payload);
                server.write_all(&packet).await?;
            }
        }
    });
    relay.await.address.rsplit(':').next().unwrap().parse().unwrap()
}

/// Forwards one connection, but holds back the results of a listener's request until its last statement has ended.
/// MySQL Router does that unless it passes TLS through, and Debian's stable releases have no Router.
async fn hold_back_results(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    let ((mut requests, mut client), (mut results, mut server)) = (client.split(), server.split());
    let (is_holding, mut kept) = (AtomicBool::new(false), Vec::new());
    let requests = async {
        loop {
            let packet = read_packet(&mut requests).await?;
            is_holding.store(String::from_utf8_lossy(&packet).contains("; SELECT GET_LOCK"), SeqCst);
            server.write_all(&packet).await?;
        }
    };
    let results = async {
        loop {
            let packet = read_packet(&mut results).await?;
            // An error, or the end of a result without the flag for more results.
            let is_last = packet[4] == 0xff || packet[4] == 0xfe && packet[7] & 8 == 0;
            kept.extend(packet);
            if is_last || !is_holding.load(SeqCst) {
                client.write_all(&std::mem::take(&mut kept)).await?;
            }
        }
    };
    tokio::select! { ended = requests => ended, ended = results => ended }
}

on_both!(hand_overs_are_notified_through_a_proxy_that_holds_back_results);
async fn hand_overs_are_notified_through_a_proxy_that_holds_back_results(kind: Kind) {
    let (server, proxy) = (Server::start(kind, &[]), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (port, options) = (server.port, server.options().port(proxy.local_addr().unwrap().port()));
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(hold_back_results(client, port));
        }
    });
    let (direct, proxied) = (server.backend().await, MysqlBackend::connect(options).await.unwrap());
    let mut pairs = Vec::new();
    for waiter in [lasting("a"), lasting("b").sharing(Shares::ONE), lasting("c")] {
        let holder = lasting(waiter.name.as_str());
        held(&direct, &holder).await;
        pairs.push((holder, subscribed(&proxied, &waiter).await, waiter));
    }
    let before = server.status("Com_do");
    for (holder, notification, waiter) in pairs {
        until("the listener waits", || server.listeners() == 1).await;
        direct.release(&holder).await.unwrap();
        // The listener's wait ends by itself only after a minute.
        timeout(TIMEOUT / 2, notification).await.expect("no notification");
        held(&proxied, &waiter).await;
    }
    let requests = server.status("Com_do") - before;
    assert!(requests < 50, "the listener does not block: {requests} requests");
}

on_both!(no_request_matches_the_rule_of_proxysql_for_reads);
/// ProxySQL's usual rules send `^SELECT.*FOR UPDATE$` to the primary, and any other `^SELECT` to a replica.
async fn no_request_matches_the_rule_of_proxysql_for_reads(kind: Kind) {
    const QUERY: u8 = 0x03;
    const PREPARE: u8 = 0x16;
    let (server, texts) = (Server::start(kind, &[]), Arc::new(Mutex::new(Vec::new())));
    let seen = texts.clone();
    let port = proxy(&server, move |packet| {
        if let [QUERY | PREPARE, text @ ..] = packet.as_slice() {
            seen.lock().push(String::from_utf8_lossy(text).trim().to_uppercase());
        }
        true
    });
    let backend = MysqlBackend::connect(server.options().port(port.await)).await.unwrap();
    for ours in [lasting("a"), lasting("b").sharing(Shares::ONE)] {
        held(&backend, &ours).await;
        drop(subscribed(&backend, &lasting(ours.name.as_str())).await);
        backend.status(&ours.name).await.unwrap();
        assert!(backend.evict(&ours.name, ours.owner).await.unwrap());
        assert_eq!(backend.renew(&ours).await.unwrap(), Renewal::Evicted);
        backend.release(&ours).await.unwrap();
    }
    let batch: Vec<_> = (0..20).map(|number| lasting(&number.to_string()).fresh(true)).collect();
    join_all(batch.iter().map(|claim| held(&backend, claim))).await;
    written(&backend, &batch[0], "").await;
    backend.read_record(&batch[0].name, "").await.unwrap();
    backend.record_keys(&batch[0].name).await.unwrap();
    backend.names("").await.unwrap();
    for _ in 0..2 {
        join_all(batch.iter().map(|claim| async { backend.release(claim).await.unwrap() })).await;
    }
    backend.server_info().await.unwrap();

    let mut texts = texts.lock().clone();
    assert!(texts.iter().any(|text| text.contains("POLYLOCK_RECORD")), "the proxy has seen the requests");
    texts.retain(|text| ["SELECT", "WITH", "SHOW"].iter().any(|read| text.starts_with(read)));
    assert!(texts.is_empty(), "{texts:#?}");
}

on_both!(a_client_that_takes_locks_distrusts_a_read_only_server);
async fn a_client_that_takes_locks_distrusts_a_read_only_server(kind: Kind) {
    let server = Server::start(kind, &[]);
    server.sql("GRANT ALL ON *.* TO 'locks'@'127.0.0.1'");
    let (backend, ours) = (server.backend().await, lasting("a"));
    written(&backend, &ours, "").await;
    // A replica may lack the lock, and the record that pauses a job.
    server.sql("DELETE FROM polylock; SET GLOBAL read_only = 1");
    for error in [
        backend.read_record(&ours.name, "").await.unwrap_err(),
        backend.read_record(&lasting("pause").name, "").await.unwrap_err(),
        backend.renew(&ours).await.unwrap_err(),
    ] {
        assert!(error.is_transient() && error.to_string().ends_with("connect to the primary"), "{error}");
    }
    let observer = server.backend().await;
    assert!(observer.read_record(&ours.name, "").await.unwrap().is_some(), "it can start no job");
}

#[tokio::test]
async fn an_error_says_at_which_step_the_connection_was_closed() {
    let server = Server::start(Kind::MariaDb, &[]);
    for (words, step) in
        [("sql_mode", "during the session setup"), ("information_schema", "during the table setup")]
    {
        let port = proxy(&server, move |packet| !String::from_utf8_lossy(packet).contains(words)).await;
        let error = MysqlBackend::connect(server.options().port(port)).await.unwrap_err();
        assert!(!error.is_unreachable() && error.to_string().contains(step), "{error}");
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = MysqlBackend::connect(server.options().port(listener.local_addr().unwrap().port()));
    let error = tokio::join!(connecting, async { drop(listener.accept().await) }).0.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("during the login"), "{error}");

    server.kill();
    let folder = tempfile::tempdir().unwrap();
    for url in [server.url(), format!("{}&socket={}/socket", server.url(), folder.path().display())] {
        let error = connect(&url).await.map(drop).unwrap_err();
        assert!(error.is_unreachable(), "{error:?}");
    }
}
