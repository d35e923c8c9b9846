//! An acquire that is dropped, times out or fails leaves nothing behind.

use std::{sync::Arc, time::Duration};

use lock_core::{
    ErrorKind, Options,
    backend::{BackgroundThread, Moment},
};
use tokio::{runtime::Handle, time::sleep};

use crate::{
    Need, ServerAction, Test,
    case::{Case, Outcome, case},
    client::Client,
    link::Direction,
    poll_times::poll_times,
};

pub(crate) const CASES: &[Case] = &[
    case!(an_acquire_dropped_at_any_poll_leaves_nothing),
    case!(an_acquire_dropped_at_any_time_leaves_nothing),
    case!(a_dropped_wait_is_passed_over),
    case!(a_wait_that_ran_out_is_passed_over),
    case!(a_client_whose_wait_was_dropped_can_wait_again),
    case!(an_acquire_dropped_while_its_reply_is_lost_leaves_nothing),
    case!(a_late_grant_of_a_lock_that_was_used_before_is_released, Need::Wire),
    case!(a_late_grant_of_the_first_request_of_a_client_is_released, Need::Wire),
    case!(a_lost_reply_does_not_keep_the_client_from_asking_again),
    case!(a_fault_at_any_request_leaves_the_lock_to_be_had),
    case!(a_wait_ends_in_time_though_nothing_answers),
    case!(a_wait_ends_in_time_though_the_server_is_stopped, Need::ServerProcess),
    case!(a_wait_for_a_held_lock_ends_with_busy),
    case!(a_try_after_a_wait_asks_the_server),
    case!(a_dropped_guard_is_released),
];

/// Drops the acquire after 0, 1, 2, … polls, until it completes or blocks. Covers a free lock and a held one.
async fn an_acquire_dropped_at_any_poll_leaves_nothing(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    for held in [false, true] {
        for polls in 0.. {
            let name = test.name();
            let holder = if held { Some(other.acquire(&name).await?) } else { None };
            let acquiring = poll_times(client.acquire(&name), polls);
            let done = match tokio::time::timeout(test.ttls(0.2), acquiring).await {
                Ok(acquired) => acquired.transpose()?.is_some(),
                Err(_) => true,
            };
            drop(holder);
            let next = test.within(8.0, "the lock after a dropped acquire", other.acquire(&name)).await??;
            next.release().await?;
            if done {
                break;
            }
        }
    }
    Ok(())
}

/// Drops the acquire after a varying time of up to two round trips on a slow link.
async fn an_acquire_dropped_at_any_time_leaves_nothing(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    client.link.delay(Direction::Both, test.ttls(0.004));
    for round in 0..test.rounds(20, 500) {
        let name = test.name();
        let time = test.ttls(0.0015) * (round % 12);
        if let Ok(held) = tokio::time::timeout(time, client.acquire(&name)).await {
            drop(held?);
        }
        let next = test.within(8.0, "the lock after a dropped acquire", other.acquire(&name)).await??;
        next.release().await?;
    }
    Ok(())
}

/// Two tasks wait, and the first is dropped. The second task gets the lock when the holder releases it.
async fn a_dropped_wait_is_passed_over(test: Test) -> Outcome {
    let (holder, near) = (test.long_lease_client().await?, Arc::new(test.long_lease_client().await?));
    let far = Arc::new(test.long_lease_client().await?);
    for second in [&near, &far] {
        let name = test.name();
        let held = holder.acquire(&name).await?;
        let dropped = near.waiting(&name).await;
        let waiting = second.start_waiting(&name);
        test.sleep_ttls(0.1).await;
        drop(dropped);
        held.release().await?;
        let next = test.within(8.0, "the lock after a dropped wait", waiting).await???;
        next.release().await?;
    }
    Ok(())
}

/// A waiter times out, and another client starts to wait. When the holder releases, that client gets the lock.
async fn a_wait_that_ran_out_is_passed_over(test: Test) -> Outcome {
    let (holder, second) = (test.long_lease_client().await?, test.long_lease_client().await?);
    let third = Arc::new(test.long_lease_client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    expect!(second.acquire_within(&name, test.ttls(0.4)).await?.is_none());
    let waiting = third.waiting(&name).await;
    held.release().await?;
    let next = test.within(8.0, "the lock after a wait that ran out", waiting).await???;
    next.release().await?;
    Ok(())
}

async fn a_client_whose_wait_was_dropped_can_wait_again(test: Test) -> Outcome {
    let (holder, client) = (test.long_lease_client().await?, Arc::new(test.long_lease_client().await?));
    let name = test.name();
    let held = holder.acquire(&name).await?;
    for _ in 0..3 {
        let waiting = client.waiting(&name).await;
        drop(waiting);
    }
    let waiting = client.start_waiting(&name);
    test.sleep_ttls(0.1).await;
    held.release().await?;
    test.within(8.0, "the lock after dropped waits", waiting).await???.release().await?;
    Ok(())
}

/// The claim is released even if the reply to its grant is lost and the caller is gone.
async fn an_acquire_dropped_while_its_reply_is_lost_leaves_nothing(test: Test) -> Outcome {
    let (client, other) = (Arc::new(test.long_lease_client().await?), test.long_lease_client().await?);
    let name = test.name();
    // Warm up: some requests are sent only once per connection, before the first wait, or once per name.
    let held = other.acquire(&name).await?;
    let waiting = client.waiting(&name).await;
    held.release().await?;
    waiting.await??.release().await?;
    // Let another client use the lock, because a client that is the lock's only user may skip its read.
    other.acquire(&name).await?.release().await?;
    client.acquire(&name).await?.release().await?;
    if Need::ReadsFirst.met_by(test.fixture()) {
        client.link.blackhole_replies_after(1);
    } else {
        client.link.blackhole(Direction::ToClient);
    }
    let replies = client.link.requests().replies;
    let acquiring = client.waiting(&name).await;
    // The other client must not try the lock yet. Otherwise the pending request could find the lock busy, and there
    // would be no grant to clean up.
    let replied = client.link.sent(|requests| requests.replies > replies);
    test.within(8.0, "a reply that is lost", replied).await?;
    // That reply may belong to another connection that is being opened, so wait until the lock is really taken. Prefer
    // reading the status, because `try_acquire` could still interfere with the pending request.
    let busy = async {
        loop {
            let is_free = match other.lock(&name).status().await {
                Err(error) if error.kind() == ErrorKind::Unsupported => {
                    other.try_acquire(&name).await?.is_some()
                }
                status => status?.holders.is_empty(),
            };
            if !is_free {
                return Outcome::Ok(());
            }
            test.sleep_ttls(0.01).await;
        }
    };
    test.within(8.0, "the grant whose reply is lost", busy).await??;
    drop(acquiring);
    client.link.cut();
    client.link.heal();
    let next = test.within(12.0, "the lock after a dropped acquire", other.acquire(&name)).await??;
    next.release().await?;
    Ok(())
}

/// A lock that was used before may already have a row on the server, so the first round trip can grant it. The release
/// must reach the server even though all replies remain late and no new connection opens in time.
async fn a_late_grant_of_a_lock_that_was_used_before_is_released(test: Test) -> Outcome {
    const DELAY: Duration = Duration::from_secs(3);
    let (other, test) = (Arc::new(test.long_lease_client().await?), Arc::new(test));
    let late_grant = |runtime: &Handle| {
        let (test, other) = (test.clone(), other.clone());
        runtime.spawn(async move {
            let (client, name) =
                (test.client_with(Options::default().with_ttl(test.long())).await?, test.name());
            client.acquire(&name).await?.release().await?;
            client.link.delay(Direction::ToClient, DELAY);
            let given_up = client.try_acquire(&name).await;
            expect!(given_up.is_err(), "{given_up:?}, although the request timeout is 2 s");
            // Wait before checking, because an acquire that needs several round trips may take the lock after its
            // caller has given up.
            sleep(DELAY).await;
            drop(test.within(8.0, "a lock that nobody holds", other.acquire(&name)).await??);
            Outcome::Ok(())
        })
    };
    // Also run the scenario on the background thread, where the cleanup uses the same connections as the acquire.
    let thread = BackgroundThread::shared()?;
    let (here, background) = tokio::join!(late_grant(&Handle::current()), late_grant(thread.runtime()));
    here?.and(background?)
}

/// A client's first request can need an extra round trip, for example to prepare a statement. It must not go on to take
/// a lock that the client can no longer release.
async fn a_late_grant_of_the_first_request_of_a_client_is_released(test: Test) -> Outcome {
    const DELAY: Duration = Duration::from_secs(3);
    let (other, name) = (test.long_lease_client().await?, test.name());
    other.acquire(&name).await?.release().await?;
    let client = test.client_with(Options::default().with_ttl(test.long())).await?;
    client.link.delay(Direction::ToClient, DELAY);
    let given_up = client.try_acquire(&name).await;
    expect!(given_up.is_err(), "{given_up:?}, although the request timeout is 2 s");
    // Wait for the second round trip, which starts only after the caller has given up.
    sleep(DELAY).await;
    drop(test.within(8.0, "a lock that nobody holds", other.acquire(&name)).await??);
    Ok(())
}

/// If the reply to a grant is lost, the repeated request recognizes the claim as its own.
async fn a_lost_reply_does_not_keep_the_client_from_asking_again(test: Test) -> Outcome {
    let client = test.long_lease_client().await?;
    client.acquire(&test.name()).await?.release().await?;
    for _ in 0..3 {
        let name = test.name();
        let cuts = client.link.cuts();
        client.link.lose_next_reply();
        let held = test.within(12.0, "the lock after a lost reply", client.acquire(&name)).await??;
        expect!(client.link.cuts() > cuts, "no reply was lost");
        expect!(held.check_held());
        test.within(8.0, "the release", held.release()).await??;
    }
    Ok(())
}

/// The link is cut after the first, second, … request of acquire and release.
async fn a_fault_at_any_request_leaves_the_lock_to_be_had(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    client.acquire(&test.name()).await?.release().await?;
    for requests in 1..=test.rounds(4, 12) {
        let name = test.name();
        client.link.cut_after_requests(requests.into());
        let held = test.within(12.0, "the lock through a cut", client.acquire(&name)).await??;
        // Ignore the result. If the outcome of the release is unknown, the client releases the lock in the background.
        let _ = held.release().await;
        let next = test.within(12.0, "the lock after a cut", other.acquire(&name)).await??;
        next.release().await?;
        client.link.heal();
    }
    Ok(())
}

/// If no reply arrives, the error comes at most one request timeout after the wait times out.
async fn a_wait_ends_in_time_though_nothing_answers(test: Test) -> Outcome {
    for way in [Direction::ToServer, Direction::ToClient] {
        let client = test.client().await?;
        client.acquire(&test.name()).await?.release().await?;
        client.link.blackhole(way);
        ends_in_time(&test, &client).await?;
        client.link.heal();
        let again = test.within(20.0, "the lock after the heal", client.acquire(&test.name())).await??;
        drop(again);
    }
    Ok(())
}

async fn a_wait_ends_in_time_though_the_server_is_stopped(test: Test) -> Outcome {
    let (holder, client) = (test.client().await?, test.client().await?);
    holder.acquire(&test.name()).await?.release().await?;
    client.acquire(&test.name()).await?.release().await?;
    test.act(ServerAction::Stop)?;
    let ended = ends_in_time(&test, &client).await;
    test.act(ServerAction::Continue)?;
    ended?;
    // Allow extra time: after all members were stopped, they may have to elect a leader first.
    let name = test.name();
    let again = client.acquire_within(&name, test.limit(20.0));
    let again = test.within(20.0, "the lock after the server resumes", again).await??;
    again.ok_or("it is still busy")?.release().await?;
    Ok(())
}

async fn ends_in_time(test: &Test, client: &Client) -> Outcome {
    let (name, time_limit) = (test.name(), test.ttls(1.0));
    let began = Moment::now();
    let Err(error) = client.acquire_within(&name, time_limit).await else {
        return Err("an answer from a server that is silent".into());
    };
    let took = Moment::now().saturating_since(began);
    expect!(matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Unavailable), "{error:?}");
    expect!(error.is_transient());
    expect!(took <= test.limit(2.0), "it took {took:?} with a timeout of {time_limit:?}");

    let began = Moment::now();
    expect!(client.try_acquire(&test.name()).await.is_err());
    let took = Moment::now().saturating_since(began);
    expect!(took <= test.limit(1.0), "a try took {took:?}");
    Ok(())
}

/// The wait returns `None` only after its timeout, and does not affect the holder.
async fn a_wait_for_a_held_lock_ends_with_busy(test: Test) -> Outcome {
    let (holder, client) = (test.long_lease_client().await?, test.stall_proof_client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    for time_limit in [Duration::ZERO, test.ttls(0.3), test.ttls(1.5)] {
        let began = Moment::now();
        expect!(client.acquire_within(&name, time_limit).await?.is_none());
        let took = Moment::now().saturating_since(began);
        expect!(took >= time_limit, "gave up {:?} early", time_limit.saturating_sub(took));
        expect!(took <= time_limit + test.limit(1.0), "it took {took:?} with a timeout of {time_limit:?}");
        expect!(held.check_held());
    }
    held.release().await?;
    Ok(())
}

/// After the wait has ended, the client has no local waiter, so `try_acquire` must ask the server.
async fn a_try_after_a_wait_asks_the_server(test: Test) -> Outcome {
    let (holder, client) = (test.long_lease_client().await?, test.long_lease_client().await?);
    for _ in 0..test.rounds(20, 200) {
        let name = test.name();
        let held = holder.acquire(&name).await?;
        expect!(client.acquire_within(&name, test.ttls(0.02)).await?.is_none());
        held.release().await?;
        let free = client.try_acquire(&name).await?.ok_or("busy, without asking the server")?;
        free.release().await?;
    }
    Ok(())
}

async fn a_dropped_guard_is_released(test: Test) -> Outcome {
    let (holder, waiter) = (test.long_lease_client().await?, Arc::new(test.long_lease_client().await?));
    let name = test.name();
    let held = holder.acquire(&name).await?;
    let waiting = waiter.waiting(&name).await;
    drop(held);
    test.within(8.0, "the lock of a dropped guard", waiting).await???.release().await?;
    Ok(())
}
