//! One holder at a time: among tasks, clients and processes, through releases, crashes and restarts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use lock_core::{
    Ended,
    backend::{Attempt, Moment, Release, Renewal},
    guarantees::{Fault, Promise},
};
use tokio::{sync::Barrier, task::JoinSet};

use crate::{
    Need, ServerAction, Test,
    built_in::REDIS_QUORUM,
    case::{Case, Failure, Outcome, case},
    client::Client,
    law::Law,
    soak::stalls::Stalls,
};

const RESTART: Promise = Promise::Exclusion(Fault::ServerRestart);
const CLOCK_STEP: Promise = Promise::Exclusion(Fault::ServerClockStep);
const DATA_LOSS: Promise = Promise::Exclusion(Fault::DataLoss);

pub(crate) const CASES: &[Case] = &[
    case!(one_of_many_clients_holds_at_a_time),
    case!(one_of_twenty_clients_that_start_together_wins, Need::OwnServer),
    case!(tasks_of_one_client_hold_one_after_the_other),
    case!(processes_lose_no_update, Need::Processes),
    case!(a_second_acquire_by_the_holder_is_busy),
    case!(a_released_lock_is_free_at_once),
    case!(a_release_takes_nothing_from_another_owner).checks(Law::Exact),
    case!(a_busy_try_leaves_nothing_behind).checks(Law::Alive),
    case!(two_names_are_held_at_once),
    case!(
        a_killed_process_keeps_the_lock_for_its_lease,
        Need::Processes,
        Need::Absent(Promise::ImmediateTakeover)
    ),
    case!(
        a_killed_process_gives_the_lock_up_at_once,
        Need::Processes,
        Need::Promised(Promise::ImmediateTakeover)
    ),
    case!(
        a_stopped_process_does_not_hold_when_it_goes_on,
        Need::Processes,
        Need::Promised(Promise::Exclusion(Fault::HolderPause))
    ),
    case!(a_lock_survives_a_server_restart, Need::ServerProcess, Need::Promised(RESTART)),
    case!(a_server_restart_lets_two_hold, Need::ServerProcess, Need::Absent(RESTART)),
    case!(without_kept_data_a_restart_lets_two_hold, Need::ServerProcess, Need::Absent(DATA_LOSS)),
    case!(lost_data_lets_two_hold, Need::LoseData, Need::Absent(DATA_LOSS)),
    case!(a_lock_survives_a_step_of_the_servers_clock, Need::StepClock, Need::Promised(CLOCK_STEP)),
    case!(a_step_of_the_servers_clock_lets_two_hold, Need::StepClock, Need::Absent(CLOCK_STEP)),
];

/// Holds the lock for a moment and checks that nobody else does.
async fn enter(client: &Client, name: &lock_core::Name, inside: &AtomicUsize) -> Outcome {
    let held = client.acquire(name).await?;
    expect_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two hold {name} at once");
    tokio::time::sleep(Duration::from_millis(1)).await;
    expect!(held.check_held());
    expect_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1, "two hold {name} at once");
    held.release().await?;
    Ok(())
}

async fn contend(test: &Test, clients: u32, tasks: u32, rounds: u32) -> Outcome {
    let name = test.name();
    let inside = Arc::new(AtomicUsize::new(0));
    let mut contenders = JoinSet::new();
    for _ in 0..clients {
        let client = Arc::new(test.long_lease_client().await?);
        for _ in 0..tasks {
            let (client, name, inside) = (client.clone(), name.clone(), inside.clone());
            contenders.spawn(async move {
                for _ in 0..rounds {
                    enter(&client, &name, &inside).await?;
                }
                Outcome::Ok(())
            });
        }
    }
    while let Some(ended) = contenders.join_next().await {
        ended??;
    }
    expect_eq!(test.history().len(), (clients * tasks * rounds) as usize);
    Ok(())
}

async fn one_of_many_clients_holds_at_a_time(test: Test) -> Outcome {
    let rounds = test.rounds(6, 100);
    contend(&test, 5, 2, rounds).await
}

/// The rounds alternate between a new lock and a lock that has been used before.
async fn one_of_twenty_clients_that_start_together_wins(test: Test) -> Outcome {
    let mut clients = Vec::new();
    for _ in 0..20 {
        clients.push(Arc::new(test.raw_client().await?));
    }
    // Allow a round without a winner on a Redis quorum, whose servers may each grant the lock to a different client.
    let fewest = usize::from(!Need::Backend(&[REDIS_QUORUM]).met_by(test.fixture()));
    let mut name = test.name();
    for round in 0..test.rounds(10, 100) {
        let (start, mut race) = (Arc::new(Barrier::new(clients.len())), JoinSet::new());
        for client in &clients {
            let (client, claim, start) = (client.clone(), test.long_claim(&name), start.clone());
            race.spawn(async move {
                start.wait().await;
                let attempt = client.attempt(&claim).await?;
                Ok::<_, Failure>(matches!(attempt, Attempt::Held(_)).then_some((client, claim)))
            });
        }
        let winners = race.join_all().await.into_iter().filter_map(Result::transpose);
        let winners = winners.collect::<Result<Vec<_>, _>>()?;
        expect_eq!(winners.len(), winners.len().clamp(fewest, 1), "the holders after race {round}");
        for (client, claim) in winners {
            client.release_with_retries(&claim).await?;
        }
        test.history().step();
        if round % 2 == 1 {
            name = test.name();
        }
    }
    Ok(())
}

async fn tasks_of_one_client_hold_one_after_the_other(test: Test) -> Outcome {
    let rounds = test.rounds(5, 100);
    contend(&test, 1, 20, rounds).await
}

/// Three processes increment a number in a file, each time with a separate read and write.
async fn processes_lose_no_update(test: Test) -> Outcome {
    let name = test.name();
    let root = crate::servers::scratch()?;
    let file = root.path().join("number");
    std::fs::write(&file, "0")?;
    let times = test.rounds(20, 500);
    let mut holders =
        [test.long_lease_holder().await?, test.long_lease_holder().await?, test.long_lease_holder().await?];
    for holder in &mut holders {
        holder.increment(&name, &file, times)?;
    }
    let mut last = String::new();
    for holder in &mut holders {
        let mut done = std::pin::pin!(holder.done());
        // Report progress whenever the number has changed, so that a long run does not count as stuck.
        while tokio::time::timeout(Duration::from_secs(5), &mut done).await.ok().transpose()?.is_none() {
            let number = std::fs::read_to_string(&file)?;
            if std::mem::replace(&mut last, number) != last {
                test.history().step();
            }
        }
    }
    expect_eq!(std::fs::read_to_string(&file)?, (3 * times).to_string());
    Ok(())
}

/// There is no reentrancy: the holder's own client finds the lock busy too.
async fn a_second_acquire_by_the_holder_is_busy(test: Test) -> Outcome {
    let client = test.long_lease_client().await?;
    let name = test.name();
    let held = client.acquire(&name).await?;
    expect!(client.try_acquire(&name).await?.is_none());
    expect!(client.acquire_within(&name, test.ttls(0.6)).await?.is_none());
    expect!(held.check_held());
    expect_eq!(held.release().await?, Ended::Released);
    let again = client.try_acquire(&name).await?.ok_or("it is still busy")?;
    again.release().await?;
    Ok(())
}

/// A release frees the lock for others at once, however long its lease.
async fn a_released_lock_is_free_at_once(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    for _ in 0..5 {
        let (claim, next) = (test.long_claim(&name), test.long_claim(&name));
        first.held(&claim).await?;
        expect_eq!(first.release(&claim).await?, Release::Removed);
        second.held(&next).await?;
        expect_eq!(second.release(&next).await?, Release::Removed);
    }
    Ok(())
}

/// A release by another owner, or by one whose lease has expired, does not free the current holder's lock.
async fn a_release_takes_nothing_from_another_owner(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    let (expired, claim) = (test.claim_for(&name, 0.5), test.long_claim(&name));
    first.held(&expired).await?;
    let token = test.within(6.0, "the end of the lease", second.held_eventually(&claim)).await??.token;

    for stale in [&expired, &test.claim(&name)] {
        expect_eq!(first.release(stale).await?, Release::Absent);
        first.busy(&test.claim(&name)).await?;
        expect_match!(second.renew(&claim).await?, Renewal::Kept(_));
        expect_eq!(second.held(&claim).await?.token, token);
    }
    expect_eq!(second.release(&claim).await?, Release::Removed);
    Ok(())
}

/// Failed attempts must leave no claim that could get the lock after its release.
async fn a_busy_try_leaves_nothing_behind(test: Test) -> Outcome {
    let (holder, rival) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    let claim = test.long_claim(&name);
    holder.held(&claim).await?;
    for _ in 0..20 {
        let attempt = test.long_claim(&name);
        rival.busy(&attempt).await?;
    }
    holder.release(&claim).await?;
    // Give any claim that was wrongly left in the queue time to take the lock.
    test.sleep_ttls(0.2).await;
    rival.held(&test.claim(&name)).await?;
    Ok(())
}

async fn two_names_are_held_at_once(test: Test) -> Outcome {
    let (first, second) = (test.long_lease_client().await?, test.long_lease_client().await?);
    let (one, other) = (test.name(), test.name());
    let held = first.acquire(&one).await?;
    let beside = second.try_acquire(&other).await?.ok_or("another name is busy")?;
    expect!(held.check_held() && beside.check_held());
    held.release().await?;
    expect!(beside.check_held());
    beside.release().await?;
    Ok(())
}

/// The lock stays taken while the dead holder's guard would be valid, and passes on soon after its lease
/// ends.
async fn a_killed_process_keeps_the_lock_for_its_lease(test: Test) -> Outcome {
    let name = test.name();
    let (mut holder, client) = (test.holder().await?, test.client().await?);
    let hold = holder.acquire(&name).await?;
    let stalls = Stalls::start();
    holder.kill()?;
    let killed = Moment::now();
    let next = client.acquire(&name).await?;
    expect!(Moment::now() >= hold.at + hold.remaining, "taken over within the dead holder's validity");
    let took = Moment::now().saturating_since(killed);
    expect!(took <= test.takeover() + stalls.worst(), "the take-over took {took:?}");
    expect_above!(next.fencing_token(), hold.token);
    next.release().await?;
    Ok(())
}

async fn a_killed_process_gives_the_lock_up_at_once(test: Test) -> Outcome {
    let name = test.name();
    let (mut holder, raw) = (test.holder().await?, test.raw_client().await?);
    let hold = holder.acquire(&name).await?;
    holder.kill()?;
    let Attempt::Held(grant) = raw.acquire(&test.claim(&name)).await? else {
        return Err("the lock of a process that is gone is still busy".into());
    };
    expect_above!(grant.token, hold.token);
    Ok(())
}

/// A holder is stopped for longer than its lease, and another client takes over. When the old holder resumes, its first
/// check reports the loss.
async fn a_stopped_process_does_not_hold_when_it_goes_on(test: Test) -> Outcome {
    let name = test.name();
    let (mut holder, client) = (test.holder().await?, test.long_lease_client().await?);
    let hold = holder.acquire(&name).await?;
    holder.stop()?;
    let next = test.within(8.0, "the take-over", client.acquire(&name)).await??;
    expect!(Moment::now() >= hold.at + hold.remaining, "taken over within the stopped holder's validity");
    expect_above!(next.fencing_token(), hold.token);

    holder.look()?;
    holder.resume()?;
    let look = holder.granted().await?;
    expect!(!look.held && look.remaining.is_zero(), "{look:?}");
    expect!(next.check_held());
    expect!(!holder.release().await?, "a stale release said that the lock was held");
    expect!(next.check_held());
    expect!(client.try_acquire(&name).await?.is_none(), "the stale holder's release freed the lock");
    next.release().await?;
    Ok(())
}

async fn a_lock_survives_a_server_restart(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let claim = test.long_claim(&name);
    let token = raw.held(&claim).await?.token;
    test.act(ServerAction::Kill)?;
    test.act(ServerAction::Start)?;
    let again = test.raw_client().await?;
    again.busy(&test.claim(&name)).await?;
    expect_match!(again.renew(&claim).await?, Renewal::Kept(_));
    expect_eq!(again.held(&claim).await?.token, token);
    expect_eq!(again.release(&claim).await?, Release::Removed);
    Ok(())
}

/// Shows why exclusion is not promised after data loss: a server without its data grants a lock that is held.
async fn a_server_restart_lets_two_hold(test: Test) -> Outcome {
    restarted_lets_two_hold(&test, ServerAction::Start).await
}

async fn without_kept_data_a_restart_lets_two_hold(test: Test) -> Outcome {
    restarted_lets_two_hold(&test, ServerAction::StartEmpty).await
}

async fn restarted_lets_two_hold(test: &Test, start: ServerAction<'_>) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let lease = raw.held(&test.long_claim(&name)).await?.lease;
    test.act(ServerAction::Kill)?;
    test.act(start)?;
    test.raw_client().await?.held(&test.claim(&name)).await?;
    expect!(Moment::now() < lease.end(), "the first lease is over");
    Ok(())
}

async fn lost_data_lets_two_hold(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let lease = raw.held(&test.long_claim(&name)).await?.lease;
    test.act(ServerAction::LoseData)?;
    raw.held(&test.claim(&name)).await?;
    expect!(Moment::now() < lease.end(), "the first lease is over");
    Ok(())
}

async fn a_lock_survives_a_step_of_the_servers_clock(test: Test) -> Outcome {
    test.act(ServerAction::StepClock(0))?;
    let raw = test.raw_client().await?;
    let claim = test.long_claim(&test.name());
    raw.held(&claim).await?;
    for hours in [1, -2, 25] {
        test.act(ServerAction::StepClock(hours * 3600))?;
        raw.busy(&test.claim(&claim.name)).await?;
        expect_match!(raw.renew(&claim).await?, Renewal::Kept(_));
    }
    Ok(())
}

/// Shows why exclusion is not promised after a clock step: the server's clock ends the lease early.
async fn a_step_of_the_servers_clock_lets_two_hold(test: Test) -> Outcome {
    test.act(ServerAction::StepClock(0))?;
    let raw = test.raw_client().await?;
    let name = test.name();
    let lease = raw.held(&test.long_claim(&name)).await?.lease;
    test.act(ServerAction::StepClock(3600))?;
    raw.held(&test.claim(&name)).await?;
    expect!(Moment::now() < lease.end(), "the first lease is over");
    Ok(())
}
