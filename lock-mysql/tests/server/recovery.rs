//! Tests requests that arrive late, and connections that have to be replaced.

use std::{fs, io, time::Duration};

use futures_util::future::join_all;
use lock_conformance::relay::Relay;
use lock_core::{
    Locks, Options,
    backend::{Backend, Release},
};
use lock_mysql::MysqlBackend;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    join,
    sync::watch,
};

use crate::support::{Kind, Server, claim, held, until, until_answered};

/// What the relay does with the next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    PassOn,
    Hold,
    Held,
    Deliver,
}

on_both!(an_acquire_that_arrives_after_its_release_takes_no_lock);
async fn an_acquire_that_arrives_after_its_release_takes_no_lock(kind: Kind) {
    let server = Server::start(kind, &[]);
    let next = watch::Sender::new(Next::PassOn);
    let relayed = next.clone();
    let relay = Relay::through(format!("127.0.0.1:{}", server.port), move |mut client, mut server| {
        let next = relayed.clone();
        async move {
            let mut bytes = vec![0; 64 * 1024];
            loop {
                let length = client.read(&mut bytes).await?;
                if length == 0 {
                    return server.shutdown().await;
                }
                let holds = next.send_if_modified(|next| {
                    let holds = *next == Next::Hold;
                    if holds {
                        *next = Next::Held;
                    }
                    holds
                });
                if holds {
                    let delivered = next.subscribe().wait_for(|next| *next == Next::Deliver).await.map(drop);
                    delivered.map_err(io::Error::other)?;
                }
                server.write_all(&bytes[..length]).await?;
            }
        }
    })
    .await;
    let port = relay.address.rsplit(':').next().unwrap().parse().unwrap();
    let backend = MysqlBackend::connect(server.options().port(port)).await.unwrap();
    // Use the lock once beforehand, so that its row exists and the statement is prepared.
    let first = claim("a");
    held(&backend, &first).await;
    assert_eq!(backend.release(&first).await.unwrap(), Release::Removed);

    let ours = claim("a");
    next.send_replace(Next::Hold);
    tokio::select! {
        answer = backend.acquire(&ours) => panic!("{answer:?}"),
        () = until("the request is held back", || *next.borrow() == Next::Held) => {}
    }
    until_answered(|| backend.release(&ours)).await;
    drop(backend);
    next.send_replace(Next::Deliver);
    until("all its connections are closed", || server.connections() == 0).await;
    held(&server.backend().await, &claim("a")).await;
}

on_both!(a_lock_stays_held_while_the_password_changes);
async fn a_lock_stays_held_while_the_password_changes(kind: Kind) {
    let server = Server::start(kind, &[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "s3cr3t").unwrap();
    let backend = MysqlBackend::connect(server.options().password_file(file.path())).await.unwrap();
    let ttl = Duration::from_secs(15);
    let locks = Locks::with_options(backend, Options::default().with_ttl(ttl)).unwrap();
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    server.sql("ALTER USER 'locks'@'127.0.0.1' IDENTIFIED BY 'changed'");
    for session in server.sessions(|session| session.user == "locks") {
        server.sql(&format!("KILL {}", session.id));
    }
    until("a refused renewal", || locks.statistics().renewal_failures > 0).await;
    fs::write(file.path(), "changed").unwrap();
    until("a renewal", || locks.statistics().renewals > 0).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

on_both!(a_lock_stays_held_when_all_old_connections_fall_silent);
async fn a_lock_stays_held_when_all_old_connections_fall_silent(kind: Kind) {
    let server = Server::start(kind, &[]);
    // Each connection has its own receiver, so the signal does not affect connections that are opened later.
    let silence = watch::Sender::new(());
    let relayed = silence.clone();
    let relay = Relay::through(format!("127.0.0.1:{}", server.port), move |mut client, mut server| {
        let silenced = relayed.subscribe();
        async move {
            let mut bytes = vec![0; 64 * 1024];
            loop {
                let length = client.read(&mut bytes).await?;
                if length == 0 {
                    return server.shutdown().await;
                }
                if !silenced.has_changed().map_err(io::Error::other)? {
                    server.write_all(&bytes[..length]).await?;
                }
            }
        }
    })
    .await;
    let port = relay.address.rsplit(':').next().unwrap().parse().unwrap();
    let backend = MysqlBackend::connect(server.options().port(port)).await.unwrap();

    // Give each claim a different lease, so that the ten renewals cannot share a batch, and need ten connections.
    let mut claims: Vec<_> = (0..10).map(|i| claim(&format!("n{i}"))).collect();
    for (claim, i) in claims.iter_mut().zip(0..) {
        claim.lease += Duration::from_millis(i);
        held(&backend, claim).await;
    }
    relay.hold_answers(true);
    let all_connected = async {
        until("ten more connections", || silence.receiver_count() == 11).await;
        relay.hold_answers(false);
    };
    join!(join_all(claims.iter().map(|claim| backend.renew(claim))), all_connected);
    // If the renewal tried each idle connection in turn, the lease would end before five of them had timed out.
    until("idle connections", || server.connections() > 6).await;

    let options = Options::default().with_ttl(Duration::from_secs(10));
    let locks = Locks::with_options(backend, options).unwrap();
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    silence.send_replace(());
    until("a renewal", || locks.statistics().renewals > 0 || !guard.is_held()).await;
    assert!(guard.is_held());
}
