//! Tokens grow in the order of grants: through release, expiry, crash, deletion, restart.

use lock_core::{
    FencingToken,
    backend::{Claim, Moment, Renewal},
    guarantees::{Fault, Promise},
};

use super::support::{medium_lease_options, medium_ttl, renewals_reach};
use crate::{
    Need, ServerAction, Test,
    built_in::MEMCACHED,
    case::{Case, Failure, Outcome, case},
    law::Law,
    raw_client::RawClient,
    register::Register,
};

const RESTART: Promise = Promise::Fencing(Fault::ServerRestart);
const DATA_LOSS: Promise = Promise::Fencing(Fault::DataLoss);

pub(crate) const CASES: &[Case] = &[
    case!(tokens_grow_with_every_grant),
    case!(tokens_grow_through_expiry),
    case!(busy_tries_do_not_disturb_the_tokens),
    case!(a_repeat_or_a_renewal_leaves_the_token_alone).checks(Law::Idempotent),
    case!(the_guard_has_the_servers_token),
    case!(a_stale_holders_write_is_refused),
    case!(tokens_grow_through_a_crash, Need::Processes, Need::Promised(Promise::Fencing(Fault::HolderCrash))),
    // The promise relies on the clock, and another case raises the tokens of a whole directory beyond it.
    case!(
        tokens_grow_through_the_deletion_of_a_lock,
        Need::DeleteRecord,
        Need::OwnServer,
        Need::Promised(DATA_LOSS)
    ),
    case!(tokens_grow_through_the_loss_of_all_data, Need::LoseData, Need::Promised(DATA_LOSS)),
    case!(tokens_start_again_when_all_data_is_lost, Need::LoseData, Need::Absent(DATA_LOSS)),
    case!(tokens_grow_through_a_server_restart, Need::ServerProcess, Need::Promised(RESTART)),
    case!(
        tokens_grow_through_steps_of_the_servers_clock,
        Need::StepClock,
        Need::Promised(Promise::Fencing(Fault::ServerClockStep))
    ),
    case!(tokens_grow_through_an_empty_restart, Need::ServerProcess, Need::Promised(DATA_LOSS)),
    case!(tokens_grow_through_eviction_from_memcached, Need::Backend(&[MEMCACHED]), Need::OwnServer),
];

/// Acquires and releases the lock repeatedly, and returns the last token.
async fn grow(
    raw: &RawClient,
    test: &Test,
    name: &lock_core::Name,
    times: u32,
) -> Result<FencingToken, Failure> {
    let mut last = None;
    for _ in 0..times {
        let claim = test.claim(name);
        let token = raw.held(&claim).await?.token;
        expect_above!(Some(token), last);
        last = Some(token);
        raw.release(&claim).await?;
    }
    last.ok_or_else(|| Failure::new("no grant"))
}

async fn tokens_grow_with_every_grant(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    let mut last = grow(&first, &test, &name, 3).await?;
    for _ in 0..test.rounds(5, 500) {
        for raw in [&second, &first] {
            let token = grow(raw, &test, &name, 2).await?;
            expect_above!(token, last);
            last = token;
        }
    }
    Ok(())
}

/// After an expiry, the next grant has a larger token, even if it goes to an earlier owner.
async fn tokens_grow_through_expiry(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let (expired, next) = (test.claim_for(&name, 0.5), test.claim_for(&name, 0.5));
    let first = raw.held(&expired).await?.token;
    let second = test.within(6.0, "the end of a lease", raw.held_eventually(&next)).await??.token;
    let third = test.within(6.0, "the end of a lease", raw.held_eventually(&expired)).await??.token;
    expect!(first < second && second < third, "{first}, {second}, {third}");
    Ok(())
}

async fn busy_tries_do_not_disturb_the_tokens(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let claim = test.long_claim(&name);
    let token = raw.held(&claim).await?.token;
    for _ in 0..10 {
        raw.busy(&test.claim(&name)).await?;
    }
    expect_eq!(raw.held(&claim).await?.token, token);
    raw.release(&claim).await?;
    expect_above!(raw.held(&test.claim(&name)).await?.token, token);
    Ok(())
}

async fn a_repeat_or_a_renewal_leaves_the_token_alone(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let claim = test.long_claim(&name);
    let token = raw.held(&claim).await?.token;
    for _ in 0..100 {
        expect_match!(raw.renew(&claim).await?, Renewal::Kept(_));
        expect_eq!(raw.held(&claim).await?.token, token);
    }
    raw.release(&claim).await?;
    expect_above!(raw.held(&test.claim(&name)).await?.token, token);
    Ok(())
}

/// The guard's token matches the one on the server, even after renewals.
async fn the_guard_has_the_servers_token(test: Test) -> Outcome {
    let (client, raw) = (test.client_with(medium_lease_options(&test)).await?, test.raw_client().await?);
    let name = test.name();
    let held = client.acquire(&name).await?;
    // Repeating the acquire restarts the lease, so this claim must ask for the same lease as the client.
    let claim = Claim::new(name.clone(), held.owner(), medium_ttl(&test) + test.grace());
    expect_eq!(raw.held(&claim).await?.token, held.fencing_token());
    let before = held.fencing_token();
    renewals_reach(&test, &client, 2).await?;
    expect!(held.check_held());
    expect_eq!(held.fencing_token(), before);
    expect_eq!(raw.held(&claim).await?.token, before);
    Ok(())
}

/// Each holder is cut off until its lease has expired, and then writes to a register that checks fencing tokens. The
/// register must refuse the write.
async fn a_stale_holders_write_is_refused(test: Test) -> Outcome {
    let clients = [test.client().await?, test.client().await?, test.client().await?];
    let name = test.name();
    let register = Register::default();
    let mut stale = None;
    for round in 0..test.rounds(4, 300) as usize {
        let (client, next) = (&clients[round % 3], &clients[(round + 1) % 3]);
        let held = test.within(8.0, "the next grant", client.acquire(&name)).await??;
        expect!(register.write(held.fencing_token()), "the holder's own write was refused");
        if let Some(stale) = stale.replace(held.fencing_token()) {
            expect!(!register.write(stale), "a stale write was accepted");
        }
        client.link.blackhole(crate::link::Direction::Both);
        let after = test.within(8.0, "the take-over", next.acquire(&name)).await??;
        expect!(register.write(after.fencing_token()), "the new holder's write was refused");
        client.link.heal();
        expect!(!register.write(held.fencing_token()), "a stale write was accepted");
        expect!(!held.check_held(), "a stale holder believes that it holds");
        after.release().await?;
    }
    Ok(())
}

async fn tokens_grow_through_a_crash(test: Test) -> Outcome {
    let name = test.name();
    let client = test.client().await?;
    let mut last = FencingToken::new(0);
    for _ in 0..test.rounds(2, 20) {
        let mut holder = test.holder().await?;
        let hold = test.within(8.0, "the child's grant", holder.acquire(&name)).await??;
        holder.kill()?;
        let next = test.within(8.0, "the take-over", client.acquire(&name)).await??;
        expect!(last < hold.token && hold.token < next.fencing_token());
        last = next.fencing_token();
        next.release().await?;
    }
    Ok(())
}

async fn tokens_grow_through_the_deletion_of_a_lock(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    grow(&raw, &test, &name, 3).await?;
    let claim = test.claim(&name);
    let held = raw.held(&claim).await?.token;
    test.delete_key(&name)?;
    let next = raw.held(&test.claim(&name)).await?.token;
    expect!(next > held, "{next} after {held}");
    Ok(())
}

async fn tokens_grow_through_the_loss_of_all_data(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    for _ in 0..3 {
        let last = grow(&raw, &test, &name, 10).await?;
        test.act(ServerAction::LoseData)?;
        let next = grow(&raw, &test, &name, 1).await?;
        expect!(next > last, "{next} after {last}");
    }
    Ok(())
}

/// Shows why fencing is not promised after data loss.
async fn tokens_start_again_when_all_data_is_lost(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let last = grow(&raw, &test, &name, 10).await?;
    test.act(ServerAction::LoseData)?;
    let next = grow(&raw, &test, &name, 1).await?;
    expect!(next <= last, "{next} after {last}: this could be promised");
    Ok(())
}

/// Fills the server with items of the lock's size, because memcached evicts an item only for one of a similar size.
async fn tokens_grow_through_eviction_from_memcached(test: Test) -> Outcome {
    let (raw, name) = (test.raw_client().await?, test.name());
    let (first, key) = (raw.held(&test.long_claim(&name)).await?, test.key(&name)?);
    // With the flag `u`, a read does not count as a use.
    let look = format!("mg {key} s u");
    let size: usize = test.command(&[&look])?.trim_start_matches("HD s").parse()?;
    let (value, width) = ("x".repeat(size), key.len());
    let filler = |number: usize| format!("set {number:0width$} 0 0 {size} noreply\r\n{value}\r\n");
    let mut filled = 0;
    while test.command(&[&((filled..filled + 10_000).map(filler).collect::<String>() + &look)])? != "EN" {
        filled += 10_000;
        expect!(filled < 1_000_000, "the lock is never evicted");
    }
    let next = raw.held(&test.claim(&name)).await?.token;
    expect!(Moment::now() < first.lease.end(), "the lock has expired instead");
    expect!(next > first.token, "{next} after {}", first.token);
    Ok(())
}

async fn tokens_grow_through_a_server_restart(test: Test) -> Outcome {
    restarted(&test, ServerAction::Start).await
}

async fn tokens_grow_through_an_empty_restart(test: Test) -> Outcome {
    restarted(&test, ServerAction::StartEmpty).await
}

async fn restarted(test: &Test, start: ServerAction<'_>) -> Outcome {
    let name = test.name();
    let raw = test.raw_client().await?;
    let last = grow(&raw, test, &name, 10).await?;
    // Acquire another lock to flush the last release to disk. Otherwise the crash could undo that release.
    raw.held(&test.claim(&test.name())).await?;
    drop(raw);
    test.act(ServerAction::Kill)?;
    test.act(start)?;
    let began = Moment::now();
    let next = grow(&test.raw_client().await?, test, &name, 1).await?;
    expect!(next > last, "{next} after {last}, {:?} after the start", Moment::now().saturating_since(began));
    Ok(())
}

async fn tokens_grow_through_steps_of_the_servers_clock(test: Test) -> Outcome {
    test.act(ServerAction::StepClock(0))?;
    let raw = test.raw_client().await?;
    let name = test.name();
    let mut last = grow(&raw, &test, &name, 3).await?;
    for hours in [1, -24, 48, -1, -1000] {
        test.act(ServerAction::StepClock(hours * 3600))?;
        let next = grow(&raw, &test, &name, 3).await?;
        expect!(next > last, "{next} after {last}, the clock moved by {hours} hours");
        last = next;
    }
    Ok(())
}
