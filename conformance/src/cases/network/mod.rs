//! Names, addresses and passwords that change while a client runs. The rules are in `lock-core/src/backend/network/`.

mod resolver;
mod rotation;

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use lock_core::{__private::unless_busy, Options};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use self::{
    resolver::Resolver,
    rotation::{a_leader_and_its_standby_outlast_many_rotations, a_refused_login_is_final_only_at_startup},
};
use super::support::until;
use crate::{
    Need::{
        self, Backend, BuiltIn, ChangePassword, FullTier, Members, MoveLocks, OwnServer, ServerProcess, Wire,
    },
    Server, ServerAction, Test,
    built_in::{MYSQL, POSTGRES, REDIS},
    case::{Case, Failure, Outcome, case},
    holder::Holder,
    link::{Direction, Link},
    servers::RedisCluster,
};

const SQL: Need = Backend(&[MYSQL, POSTGRES]);

pub(crate) const CASES: &[Case] = &[
    case!(bad_addresses_do_not_hide_a_good_one, BuiltIn, Wire),
    case!(silent_and_stalled_addresses_do_not_use_up_a_long_connect_timeout, SQL, Wire),
    case!(a_slow_login_at_localhost_does_not_lead_to_the_next_address, SQL, Wire),
    case!(the_lookup_of_a_stopped_member_does_not_hold_up_a_new_client, BuiltIn, Members),
    case!(the_lookup_of_a_stopped_member_does_not_hold_up_a_recovery, BuiltIn, Members, Wire, ServerProcess),
    case!(the_lookup_of_an_announced_primary_does_not_hold_up_a_new_client, Backend(&[REDIS]), MoveLocks),
    case!(a_waiter_that_finds_a_dead_connection_replaces_its_listener, SQL, Wire),
    case!(a_failed_lookup_is_named_in_the_error, BuiltIn, Wire, FullTier),
    case!(a_holder_connects_and_reconnects_while_lookups_are_slow, BuiltIn, Wire, FullTier),
    case!(a_forgotten_idle_connection_costs_no_request, BuiltIn, Wire, FullTier),
    case!(a_request_whose_replies_are_late_does_not_keep_the_lock, BuiltIn, Wire, FullTier),
    case!(a_refused_login_is_final_only_at_startup, BuiltIn, Wire, ChangePassword),
    case!(
        a_leader_and_its_standby_outlast_many_rotations,
        BuiltIn,
        Wire,
        ChangePassword,
        OwnServer,
        FullTier
    ),
];

async fn bad_addresses_do_not_hide_a_good_one(test: Test) -> Outcome {
    let ((_link, good), resolver) = (link(&test)?, Resolver::new()?);
    let [silent, closed] = [1, 2].map(|last| beside(good, last));
    let _silent = never_answer(silent).await?;
    resolver.answer(0, &[silent.ip(), closed.ip(), good.ip()])?;
    let mut client = resolver.client(&test, good).await?;
    client.acquire(&test.name()).await?;
    expect!(client.release().await?, "the lock was lost");
    Ok(())
}

async fn silent_and_stalled_addresses_do_not_use_up_a_long_connect_timeout(test: Test) -> Outcome {
    let ((_link, good), resolver) = (link(&test)?, Resolver::new()?);
    let [silent, stalled] = [4, 5].map(|last| beside(good, last));
    let (_silent, backlog) = (never_answer(silent).await?, std::net::TcpListener::bind(stalled)?);
    backlog.set_nonblocking(true)?;
    resolver.answer(0, &[silent.ip(), stalled.ip(), good.ip()])?;
    let url = test.server().url(Some(good)).replace(&good.ip().to_string(), "remote.invalid")
        + "&connect_timeout=1h";
    let client = timeout(Duration::from_secs(30), resolver.client_at(&test, &url)).await;
    client.map_err(|_| "the client waited for an address that does not answer")??;
    expect!(backlog.accept().is_ok(), "the client did not try the stalled address");
    Ok(())
}

/// The other address of `localhost` can belong to another server, such as one in a container.
async fn a_slow_login_at_localhost_does_not_lead_to_the_next_address(test: Test) -> Outcome {
    let ((link, slow), resolver) = (link(&test)?, Resolver::new()?);
    let other = std::net::TcpListener::bind(beside(slow, 3))?;
    other.set_nonblocking(true)?;
    resolver.answer(0, &[slow.ip(), other.local_addr()?.ip()])?;
    link.delay(Direction::ToClient, Duration::from_secs(2));
    let url =
        test.server().url(Some(slow)).replace(&slow.ip().to_string(), "localhost") + "&connect_timeout=1m";
    let speed_up = async {
        sleep(Duration::from_secs(2)).await;
        link.delay(Direction::ToClient, Duration::ZERO);
    };
    tokio::join!(resolver.client_at(&test, &url), speed_up).0?;
    expect!(other.accept().is_err(), "the client connected to the other address");
    Ok(())
}

/// Less than the 30 seconds for which a client waits for a lookup.
const BEFORE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

async fn the_lookup_of_a_stopped_member_does_not_hold_up_a_new_client(test: Test) -> Outcome {
    let resolver = Resolver::new()?;
    let client = timeout(BEFORE_LOOKUP_TIMEOUT, resolver.client_with_a_stopped_member(&test)).await;
    let mut client = client.map_err(|_| "the client waited for the lookup")??;
    client.acquire(&test.name()).await?;
    expect!(client.release().await?, "the lock was lost");
    Ok(())
}

async fn the_lookup_of_a_stopped_member_does_not_hold_up_a_recovery(test: Test) -> Outcome {
    let resolver = Resolver::new()?;
    let mut client = resolver.client_with_a_stopped_member(&test).await?;
    test.act(ServerAction::Kill)?;
    client.ask(&test.name())?;
    sleep(Duration::from_secs(1)).await;
    test.act(ServerAction::Start)?;
    timeout(BEFORE_LOOKUP_TIMEOUT, client.granted())
        .await
        .map_err(|_| "the client waited for the lookup")??;
    Ok(())
}

async fn the_lookup_of_an_announced_primary_does_not_hold_up_a_new_client(test: Test) -> Outcome {
    let resolver = Resolver::new()?;
    let cluster = RedisCluster::start(&["--cluster-announce-hostname", "127.0.0.1"])?;
    let (listed, stopped) = (&cluster.nodes()[0], &cluster.nodes()[1]);
    listed.command(&["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"])?;
    stopped.command(&["CONFIG", "SET", "cluster-announce-hostname", "stopped.invalid"])?;
    let is_announced =
        || listed.command(&["CLUSTER", "SLOTS"]).is_ok_and(|it| it.contains("stopped.invalid"));
    until(&test, "the announced name in the slot map", is_announced).await?;
    let url = format!("redis-cluster://{}", listed.address());
    let client = timeout(BEFORE_LOOKUP_TIMEOUT, resolver.client_at(&test, &url)).await;
    client.map_err(|_| "the client waited for the lookup")?.map(drop)
}

async fn a_waiter_that_finds_a_dead_connection_replaces_its_listener(test: Test) -> Outcome {
    /// Less than the 30 seconds after which a listener is tested anyway.
    const BEFORE_KEEPALIVE: Duration = Duration::from_secs(25);
    let (holder, name) = (test.long_lease_client().await?, test.name());
    let waiter = test.client_with(Options::default().with_ttl(test.long())).await?;
    let held = holder.acquire(&name).await?;
    let fault = async {
        // Give the waiter time to open its listener.
        sleep(Duration::from_secs(2)).await;
        waiter.link.forget_connections();
        // One request hangs, while the other is answered on a new connection.
        let names = [test.name(), test.name()];
        drop(tokio::try_join!(waiter.acquire(&names[0]), waiter.acquire(&names[1]))?);
        held.release().await
    };
    let granted = timeout(BEFORE_KEEPALIVE, async { tokio::try_join!(waiter.acquire(&name), fault) }).await;
    drop(granted.map_err(|_| "the waiter has missed the hand-over")??);
    Ok(())
}

async fn a_failed_lookup_is_named_in_the_error(test: Test) -> Outcome {
    let ((_link, address), resolver) = (link(&test)?, Resolver::new()?);
    resolver.answer(0, &[])?;
    let error =
        format!("{:?}", resolver.client(&test, address).await.err().ok_or("connected without an address")?);
    expect!(error.contains("DNS lookup"), "{error}");
    Ok(())
}

/// Each lookup takes five seconds, as it does with the system's resolver when the first name server is down.
async fn a_holder_connects_and_reconnects_while_lookups_are_slow(test: Test) -> Outcome {
    let ((link, address), resolver) = (link(&test)?, Resolver::new()?);
    resolver.answer(5, &[address.ip()])?;
    let mut holder = resolver.client(&test, address).await?;
    let name = test.name();
    holder.acquire(&name).await?;
    // Wait until the answer to the first DNS lookup is too old to be reused.
    holds_for(&test, &mut holder, Duration::from_secs(12)).await?;
    link.cut();
    holds_for(&test, &mut holder, Options::default().ttl).await?;
    // If the release needs a new connection, the call can time out before the lookup ends. The lock must still become
    // free well before the end of its lease.
    let (other, released) = (test.long_lease_client().await?, holder.release().await);
    let next = unless_busy(other.lock(&name).acquire_within(Options::default().ttl / 3).await)?;
    expect!(next.is_some() && !matches!(released, Ok(false)), "the release returned {released:?}");
    Ok(())
}

async fn a_forgotten_idle_connection_costs_no_request(test: Test) -> Outcome {
    let client = test.client_with(Options::default()).await?;
    client.acquire(&test.name()).await?.release().await?;
    client.link.forget_connections();
    // Stay idle for 70 seconds, because firewalls and load balancers commonly keep an idle connection for a minute or
    // more.
    for _ in 0..7 {
        sleep(Duration::from_secs(10)).await;
        test.history().step();
    }
    client
        .try_acquire(&test.name())
        .await?
        .ok_or("busy, although nobody has ever held it")?
        .release()
        .await?;
    Ok(())
}

async fn a_request_whose_replies_are_late_does_not_keep_the_lock(test: Test) -> Outcome {
    let (name, timeout) = (test.name(), Duration::from_secs(2));
    let other = test.long_lease_client().await?;
    for is_release_late_too in [false, true] {
        let client =
            test.client_with(Options::default().with_ttl(test.long()).with_request_timeout(timeout)).await?;
        // Drop a guard to open the background thread's connection now. That connection could not be opened once replies
        // are late.
        drop(client.acquire(&name).await?);
        other.acquire(&name).await?.release().await?;
        let earlier = if is_release_late_too { Some(client.acquire(&name).await?) } else { None };
        client.link.delay(Direction::ToClient, timeout * 3 / 2);
        drop(earlier);
        expect!(!matches!(client.try_acquire(&name).await, Ok(Some(_))), "the request did not time out");
        // The lease outlasts the case, so only the client's cleanup can free the lock.
        let held = other.acquire_within(&name, test.limit(1.0)).await?;
        expect!(
            held.is_some(),
            "the lock stayed taken; the earlier release was late too: {is_release_late_too}"
        );
    }
    Ok(())
}

/// Returns a new link to the server, and the address of that link.
fn link(test: &Test) -> Result<(Link, SocketAddr), Failure> {
    let link = Link::to(test.server().wire().ok_or("the server has no address")?)?;
    let address = link.address().ok_or("the link has no address")?;
    Ok((link, address))
}

/// Fills the queue of a listener, so that the kernel drops further attempts to connect, as a firewall would.
async fn never_answer(address: SocketAddr) -> Result<(TcpListener, TcpStream), Failure> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(address)?;
    Ok((socket.listen(0)?, TcpStream::connect(address).await?))
}

/// Returns another loopback address with the same port, whose last byte is `last`.
fn beside(address: SocketAddr, last: u8) -> SocketAddr {
    (Ipv4Addr::new(127, 255, fastrand::u8(..), last), address.port()).into()
}

async fn holds_for(test: &Test, holder: &mut Holder, length: Duration) -> Outcome {
    sleep(length).await;
    test.history().step();
    holder.look()?;
    expect!(holder.granted().await?.held, "the lock was lost");
    Ok(())
}
