//! Tests how many resources a client uses on a server that it shares with an application.

use std::time::Duration;

use lock_core::backend::Backend;
use lock_mysql::MysqlBackend;
use tokio::time::{sleep, timeout};

use crate::{
    fleet::{self, Firewall},
    support::{Kind, Server, TIMEOUT, held, lasting, until, until_answered},
};

async fn connect(server: &Server, port: u16) -> MysqlBackend {
    MysqlBackend::connect(server.options().port(port).connect_timeout(TIMEOUT)).await.unwrap()
}

/// Limits the connections of the user `locks`. The server counts only those connections that were opened while their
/// user had a limit.
fn limit_connections(server: &Server, limit: u32) {
    server.sql(&format!("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS {limit}"));
}

on_both!(the_connections_of_a_burst_are_closed, flavor = "multi_thread");
async fn the_connections_of_a_burst_are_closed(kind: Kind) {
    let server = &Server::start(kind, &[]);
    let backend = connect(server, server.port).await;
    fleet::the_connections_of_a_burst_are_closed(backend, || server.connections()).await;
}

on_both!(a_forgotten_idle_connection_fails_no_request);
async fn a_forgotten_idle_connection_fails_no_request(kind: Kind) {
    let server = &Server::start(kind, &[]);
    let firewall = Firewall::to(format!("127.0.0.1:{}", server.port)).await;
    fleet::a_forgotten_idle_connection_fails_no_request(connect(server, firewall.port()).await, &firewall)
        .await;
}

on_both!(the_session_of_a_delayed_acquire_is_ended_after_an_outage_longer_than_its_lease);
async fn the_session_of_a_delayed_acquire_is_ended_after_an_outage_longer_than_its_lease(kind: Kind) {
    let server = &Server::start(kind, &[]);
    // The forgotten sessions use up this limit, so the outage lasts until the limit is raised.
    limit_connections(server, 2);
    let firewall = Firewall::to(format!("127.0.0.1:{}", server.port)).await;
    let options = server.options().port(firewall.port()).connect_timeout(Duration::from_secs(5));
    let (backend, mut ours) = (MysqlBackend::connect(options).await.unwrap(), lasting("a"));
    backend.ready(&ours.name).await.unwrap();
    let sessions =
        || server.sql("SELECT id FROM information_schema.processlist WHERE user = 'locks' ORDER BY id");
    let forgotten = sessions();
    // Prepare the statements, so that the delayed request is the acquire itself.
    for earlier in [lasting("a"), lasting("a"), lasting("a")] {
        held(&backend, &earlier).await;
        backend.release(&earlier).await.unwrap();
    }
    firewall.forget_connections();
    ours.lease = Duration::from_secs(1);
    timeout(ours.lease, backend.acquire(&ours)).await.unwrap_err();
    sleep(7 * ours.lease).await;
    limit_connections(server, 10);
    until("the session has ended", || !sessions().starts_with(&forgotten)).await;
}

on_both!(a_candidate_has_three_connections_and_can_lead_on_a_full_server, flavor = "multi_thread");
async fn a_candidate_has_three_connections_and_can_lead_on_a_full_server(kind: Kind) {
    let server = &Server::start(kind, &[]);
    limit_connections(server, 100);
    let backends = [connect(server, server.port).await, connect(server, server.port).await];
    let is_minimal = || server.listeners() == 1 && server.connections() == 3;
    let change = || {
        limit_connections(server, 1);
        server.sql("UPDATE polylock SET deadline = '1970-01-01'");
    };
    let lock_records = async || {
        let mut backup = server.application().await;
        sqlx::raw_sql("LOCK TABLES polylock_record WRITE").execute(&mut backup).await.unwrap();
        backup
    };
    fleet::a_candidate_needs_one_connection_beside_its_listener(backends, is_minimal, change, lock_records)
        .await;
}

on_both!(without_room_for_a_listener_waiting_claims_only_read_until_their_turn);
async fn without_room_for_a_listener_waiting_claims_only_read_until_their_turn(kind: Kind) {
    let server = &Server::start(kind, &[]);
    limit_connections(server, 2);
    let queue = || server.sql("SELECT deadline FROM polylock_queue");
    let backend = connect(server, server.port).await;
    // From now on, the client cannot even replace a connection that it closes.
    limit_connections(server, 1);
    fleet::polling_claims_only_read_until_their_turn(backend, queue).await;
}

on_both!(a_missing_table_or_a_locked_row_costs_no_connection);
async fn a_missing_table_or_a_locked_row_costs_no_connection(kind: Kind) {
    let server = &Server::start(kind, &[]);
    limit_connections(server, 2);
    let (backend, ours) = (connect(server, server.port).await, lasting("a"));
    limit_connections(server, 1);
    held(&backend, &ours).await;
    server.sql("DROP TABLE IF EXISTS polylock_record");
    assert!(backend.read_record(&ours.name, "").await.unwrap().is_none());
    let row_lock = server.lock_row("a").await;
    backend.release(&ours).await.unwrap_err();
    row_lock.release();
    until_answered(|| backend.release(&ours)).await;
}

mod full {
    use std::{collections::HashSet, time::Duration};

    use super::*;
    use crate::support::{claim, subscribed, until};

    on_both!(
        #[ignore = "slow: run `cargo xtask test --full`"]
        a_holder_gets_two_connections_and_replaces_dead_ones
    );
    async fn a_holder_gets_two_connections_and_replaces_dead_ones(kind: Kind) {
        let server = &Server::start(kind, &[]);
        let end = || {
            for session in server.sessions(|session| session.user == "locks") {
                server.sql(&format!("KILL {}", session.id));
            }
        };
        let backend = connect(server, server.port).await;
        fleet::a_holder_gets_two_connections_and_replaces_dead_ones(backend, || server.connections(), end)
            .await;
    }

    on_both!(
        #[ignore = "slow: run `cargo xtask test --full`"]
        the_server_ends_forgotten_sessions_and_keeps_idle_ones
    );
    async fn the_server_ends_forgotten_sessions_and_keeps_idle_ones(kind: Kind) {
        let server = &Server::start(kind, &[]);
        let sessions = || -> HashSet<_> {
            server.sessions(|session| session.user == "locks").into_iter().map(|session| session.id).collect()
        };
        let (alive, mut holder) = (connect(server, server.port).await, claim("a"));
        holder.lease = Duration::from_secs(600);
        held(&alive, &holder).await;
        let _alive = subscribed(&alive, &lasting("a")).await;
        let of_listener = if kind == Kind::MariaDb { 2 } else { 1 };
        until("both pools and the listener", || server.connections() == 2 + of_listener).await;
        let living = sessions();

        let firewall = Firewall::to(format!("127.0.0.1:{}", server.port)).await;
        let forgotten = connect(server, firewall.port()).await;
        let notification = subscribed(&forgotten, &lasting("a")).await;
        until("both listeners", || server.listeners() == 2).await;
        firewall.forget_connections();
        // Drop the client, or it would replace its connections. The firewall keeps the server from seeing them close.
        drop((forgotten, notification));
        // Wait well beyond the longest `wait_timeout`, which is 90 seconds.
        tokio::time::sleep(Duration::from_secs(150)).await;
        until("exactly the sessions of the other client are left", || sessions() == living).await;
    }
}
