//! Tests how many resources a client uses on a server that it shares with an application.

use lock_conformance::{
    servers::{PgBouncer, Postgres},
    support::{TIMEOUT, busy, held},
};
use lock_core::backend::Backend;
use lock_postgres::{PostgresBackend, PostgresOptions};
use sqlx::{Connection, PgConnection, Row};

use crate::{
    fleet::{self, Firewall},
    support::{claim, options},
};

fn long_timeout(server: &Postgres) -> PostgresOptions {
    options(server, "locks", "polylock").connect_timeout(TIMEOUT)
}

async fn connect(options: PostgresOptions) -> PostgresBackend {
    PostgresBackend::connect(options).await.unwrap()
}

/// Returns the client's port for each session of the user `locks` that meets the condition.
fn sessions(server: &Postgres, condition: &str) -> Vec<u16> {
    let query = format!("SELECT client_port FROM pg_stat_activity WHERE usename = 'locks' AND {condition}");
    server.sql(&query).unwrap().lines().map(|port| port.parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connections_of_a_burst_are_closed() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = connect(long_timeout(server)).await;
    fleet::the_connections_of_a_burst_are_closed(backend, || sessions(server, "true").len()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_idle_connection_fails_no_request() {
    let server = &Postgres::start(&[]).unwrap();
    let firewall = Firewall::to(server.address().to_string()).await;
    let backend = connect(long_timeout(server).port(firewall.port())).await;
    fleet::a_forgotten_idle_connection_fails_no_request(backend, &firewall).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_candidate_has_two_connections_and_can_lead_on_a_full_server() {
    let server = &Postgres::start(&[]).unwrap();
    let backends = [connect(long_timeout(server)).await, connect(long_timeout(server)).await];
    let is_minimal =
        || sessions(server, "query LIKE '%LISTEN%'").len() == 1 && sessions(server, "true").len() == 2;
    let change = "ALTER ROLE locks CONNECTION LIMIT 0; UPDATE polylock.locks SET deadline = 'epoch'";
    let change = || drop(server.sql(change).unwrap());
    server
        .sql("SET password_encryption = md5; CREATE ROLE backup LOGIN PASSWORD 'secret' IN ROLE locks")
        .unwrap();
    let lock_records = async || {
        let mut backup =
            PgConnection::connect(&crate::support::url(server).replace("//locks", "//backup")).await.unwrap();
        sqlx::raw_sql("BEGIN; LOCK polylock.records").execute(&mut backup).await.unwrap();
        backup
    };
    fleet::a_candidate_needs_one_connection_beside_its_listener(backends, is_minimal, change, lock_records)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_pooler_waiting_claims_only_read_until_their_turn() {
    let pooler = PgBouncer::start().unwrap();
    let backend = connect(long_timeout(&pooler.server).port(pooler.address().port())).await;
    let queue = || pooler.server.sql("SELECT deadline FROM polylock.queue").unwrap();
    fleet::polling_claims_only_read_until_their_turn(backend, queue).await;
}

/// Even the listener connects to the pooler here, as it would after a mistake in the URL.
#[tokio::test(flavor = "multi_thread")]
async fn no_setting_leaks_through_a_pooler() {
    let pooler = PgBouncer::start().unwrap();
    let address = pooler.address().to_string();
    for options in [String::new(), format!("listen={address}")] {
        let backend = crate::support::connect(&address, &options).await.unwrap();
        let name = format!("lock {options}");
        held(&backend, &claim(&name)).await;
        drop(busy(&backend, &claim(&name)).await);
        backend.close().await;
    }
    // Each open transaction occupies another of the pooler's sessions.
    let mut transactions = Vec::new();
    for _ in sessions(&pooler.server, "true") {
        let url = format!("postgres://locks:secret@{address}/locks?sslmode=disable");
        let login = url.parse::<sqlx::postgres::PgConnectOptions>().unwrap().extra_float_digits(None);
        let mut connection = PgConnection::connect_with(&login).await.unwrap();
        let query = "BEGIN; SELECT count(*) FROM pg_settings WHERE name LIKE 'tcp%' AND source = 'session'";
        assert_eq!(sqlx::raw_sql(query).fetch_one(&mut connection).await.unwrap().get::<i64, _>(0), 0);
        transactions.push(connection);
    }
    assert!(!transactions.is_empty());
}

/// Only the kernel can lose a connection without a trace, so this test reads the kernel's timers.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn the_server_probes_every_connection_after_ten_idle_seconds() {
    let server = &Postgres::start(&[]).unwrap();
    server.sql("REVOKE SELECT ON pg_settings FROM PUBLIC").unwrap();
    let is_probed = |client: &u16| {
        let ends = format!("0100007F:{:04X} 0100007F:{client:04X}", server.address().port());
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        // The kind 02 is the keepalive timer, which counts hundredths of a second.
        let timer =
            sockets.split_once(&ends).and_then(|(_, rest)| rest.split(' ').nth(3)?.strip_prefix("02:"));
        timer.is_some_and(|left| u32::from_str_radix(left, 16).unwrap() <= 1000)
    };
    let backend = connect(long_timeout(server)).await;
    // The first connections are opened before the client knows that there is no pooler, and the later ones afterwards.
    for name in ["first", "later"] {
        let holder = claim(name);
        backend.ready(&holder.name).await.unwrap();
        held(&backend, &holder).await;
        let _notification = busy(&backend, &claim(name)).await;
        lock_conformance::support::until("all connections have the timer", || {
            let ports = sessions(server, "true");
            ports.len() >= 3 && ports.iter().all(is_probed)
        })
        .await;
        backend.close().await;
    }
}

mod full {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn a_holder_gets_two_connections_and_replaces_dead_ones() {
        let server = &Postgres::start(&[]).unwrap();
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'locks'";
        let (count, end) = (|| sessions(server, "true").len(), || drop(server.sql(end).unwrap()));
        fleet::a_holder_gets_two_connections_and_replaces_dead_ones(
            connect(long_timeout(server)).await,
            count,
            end,
        )
        .await;
    }
}
