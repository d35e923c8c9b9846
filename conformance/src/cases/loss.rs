//! A holder learns that its lock is lost before anybody else can acquire it.

use std::{future::pending, time::Duration};

use lock_core::{
    Ended, ErrorKind, Loss,
    backend::{Lease, Moment, Release, Renewal},
};

use crate::{
    Need, ServerAction, Test,
    case::{Case, Failure, Outcome, case},
    held::Held,
    law::Law,
    link::Direction,
    poll_times::poll_times,
};

pub(crate) const CASES: &[Case] = &[
    case!(a_lease_counts_from_before_its_request).checks(Law::Alive),
    case!(a_renewal_counts_from_the_request_that_proves_it).checks(Law::Alive),
    case!(a_renewal_never_creates).checks(Law::Exact),
    case!(a_renewal_of_what_another_owner_holds_says_lost).checks(Law::Exact),
    case!(a_short_lease_ends_on_time_beside_a_long_one).checks(Law::Alive),
    case!(the_loss_is_told_before_a_waiter_holds),
    case!(the_loss_is_told_at_the_deadline_though_the_renewal_hangs),
    case!(the_loss_is_told_though_the_server_is_stopped, Need::ServerProcess),
    case!(a_grant_whose_reply_is_late_is_no_longer_than_its_lease),
    case!(a_late_renewal_revives_nothing),
    case!(after_a_stall_nobody_holds_before_deadline_and_grace),
    case!(after_a_stall_a_dropped_guard_frees_the_lock_before_that),
    case!(a_lock_that_passed_on_does_not_come_back),
    case!(a_deleted_lock_is_noticed_and_not_made_again, Need::DeleteRecord),
    case!(work_is_stopped_before_another_holds),
    case!(a_hung_task_holds_no_longer_than_allowed),
    case!(a_stopped_process_knows_its_loss_first_thing, Need::Processes),
];

/// Returns the time at which the guard expires unless a renewal is confirmed.
fn deadline(held: &Held) -> Moment {
    Moment::now() + held.remaining()
}

/// Checks that a lease began before its reply, which has just arrived after being held back for `delay`. Timing a
/// takeover would not reveal a late start if the server keeps every lock a little longer than its lease.
fn assert_began_before_its_reply(lease: Lease, delay: Duration) {
    let too_late = (lease.since + delay).saturating_since(Moment::now());
    expect!(too_late.is_zero(), "the lease begins at least {too_late:?} after the server has answered");
}

/// Nobody gets the lock before the end of the lease, however late its reply came.
async fn a_lease_counts_from_before_its_request(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for late in [0.0, 0.4] {
        let name = test.name();
        first.link.delay(Direction::ToClient, test.ttls(late));
        let lease = first.held(&test.claim(&name)).await?.lease;
        assert_began_before_its_reply(lease, test.ttls(late));
        second.held_eventually(&test.claim(&name)).await?;
        let early = lease.end().saturating_since(Moment::now());
        expect!(early.is_zero(), "taken over {early:?} before the end of the lease");
        first.link.heal();
    }
    Ok(())
}

/// A renewed lease also counts from before its request, even if another renewal is already in flight.
async fn a_renewal_counts_from_the_request_that_proves_it(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for late in [0.0, 0.2] {
        let name = test.name();
        let claim = test.claim_for(&name, 2.5);
        first.link.delay(Direction::ToClient, test.ttls(late));
        let mut lease = first.held(&claim).await?.lease;
        for _ in 0..2 {
            test.sleep_ttls(0.2).await;
            match first.renew(&claim).await? {
                Renewal::Kept(kept) => lease = kept,
                _ if Moment::now() >= lease.end() => break,
                _ => return Err("lost before the end of its lease".into()),
            }
            assert_began_before_its_reply(lease, test.ttls(late));
        }
        second.held_eventually(&test.claim(&name)).await?;
        let early = lease.end().saturating_since(Moment::now());
        expect!(early.is_zero(), "taken over {early:?} before the end of the lease");
        first.link.heal();
    }
    Ok(())
}

/// A renewal does not create a lock that was never held, was released or has expired.
async fn a_renewal_never_creates(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let never = test.claim(&test.name());
    let released = test.claim(&test.name());
    first.held(&released).await?;
    first.release(&released).await?;
    let expired = test.claim_for(&test.name(), 0.5);
    let end = first.held(&expired).await?.lease.end();
    // Only a grant to another owner proves that the claim has expired. That grant is then released.
    let probe = test.claim(&expired.name);
    second.held_eventually(&probe).await?;
    expect!(Moment::now() >= end);
    second.release(&probe).await?;

    for claim in [&never, &released, &expired] {
        expect_eq!(first.renew(claim).await?, Renewal::Lost);
        expect_eq!(first.release(claim).await?, Release::Absent);
        second.held(&test.claim(&claim.name)).await?;
    }
    Ok(())
}

async fn a_renewal_of_what_another_owner_holds_says_lost(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    let (stale, claim) = (test.claim_for(&name, 0.5), test.long_claim(&name));
    first.held(&stale).await?;
    let token = test.within(6.0, "the end of the lease", second.held_eventually(&claim)).await??.token;
    for stranger in [&stale, &test.claim(&name)] {
        expect_eq!(first.renew(stranger).await?, Renewal::Lost);
    }
    expect_eq!(second.held(&claim).await?.token, token);
    Ok(())
}

async fn a_short_lease_ends_on_time_beside_a_long_one(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let (long, short) = (test.long_claim(&test.name()), test.claim_for(&test.name(), 0.5));
    raw.held(&long).await?;
    raw.held(&short).await?;
    let next = raw.held_eventually(&test.claim(&short.name));
    test.within(6.0, "the end of the short lease", next).await??;
    raw.busy(&test.claim(&long.name)).await?;
    Ok(())
}

/// A holder that is cut off sees its loss before the waiter gets the lock with a larger token.
async fn the_loss_is_told_before_a_waiter_holds(test: Test) -> Outcome {
    let (holder, waiter) = (test.client().await?, test.stall_proof_client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    let ended = tokio::spawn(held.ended());
    holder.link.blackhole(Direction::Both);
    let next = test.within(8.0, "the take-over", waiter.acquire(&name)).await??;
    // The guard must report the loss from the current time, even if its timer has not fired yet.
    expect_eq!(
        poll_times(held.ended(), 1).await,
        Some(Ended::Lost(Loss::Expired)),
        "another client holds before the loss is reported"
    );
    expect_eq!(test.within(8.0, "the loss", ended).await??, Ended::Lost(Loss::Expired));
    expect!(!held.check_held() && held.cancellation().is_cancelled());
    expect_above!(next.fencing_token(), held.fencing_token());
    expect_eq!(held.ensure(Duration::ZERO).map_err(|error| error.kind()), Err(ErrorKind::Lost));
    holder.link.heal();
    expect_match!(held.release().await?, Ended::Lost(Loss::Expired));
    expect!(next.check_held(), "the stale release freed the next one's lock");
    Ok(())
}

/// The loss must be reported without waiting for a renewal that hangs.
async fn the_loss_is_told_at_the_deadline_though_the_renewal_hangs(test: Test) -> Outcome {
    for way in [Direction::ToServer, Direction::ToClient, Direction::Both] {
        let client = test.client().await?;
        let held = client.acquire(&test.name()).await?;
        client.link.blackhole(way);
        learns_of_loss_in_time(&test, &held).await?;
    }
    Ok(())
}

async fn the_loss_is_told_though_the_server_is_stopped(test: Test) -> Outcome {
    let client = test.client().await?;
    let held = client.acquire(&test.name()).await?;
    test.act(ServerAction::Stop)?;
    let result = learns_of_loss_in_time(&test, &held).await;
    test.act(ServerAction::Continue)?;
    result
}

/// Checks that the loss is reported at the holder's current deadline, not earlier and not much later.
async fn learns_of_loss_in_time(test: &Test, held: &Held) -> Outcome {
    let deadline = deadline(held);
    let ended = async { (held.ended().await, Moment::now()) };
    // Compare with a timer for the same deadline, because all timers fire late on a busy machine.
    let timer = async {
        tokio::time::sleep(deadline.saturating_since(Moment::now())).await;
        Moment::now()
    };
    let ((loss, ended_at), timer) =
        test.within(8.0, "the loss", async { tokio::join!(ended, timer) }).await?;
    expect_eq!(loss, Ended::Lost(Loss::Expired));
    expect!(
        ended_at >= deadline - Duration::from_millis(1),
        "given up {:?} early",
        deadline.saturating_since(ended_at)
    );
    let late = ended_at.saturating_since(timer);
    expect!(late <= test.ttls(2.0), "the loss was reported {late:?} late");
    expect!(!held.is_held() && held.remaining().is_zero());
    test.within(4.0, "the cancellation", held.cancellation().cancelled()).await?;
    Ok(())
}

/// The guard must count its lease from before the request, however long the reply takes.
async fn a_grant_whose_reply_is_late_is_no_longer_than_its_lease(test: Test) -> Outcome {
    let client = test.client_with(test.options().with_request_timeout(test.ttls(2.0))).await?;
    client.acquire(&test.name()).await?.release().await?;
    let late = test.ttls(0.4);
    client.link.delay(Direction::ToClient, late);
    let held = client.acquire(&test.name()).await?;
    // A renewal is already due, so read the remaining time before healing the link.
    let (left, ttl) = (held.remaining(), test.ttl());
    client.link.heal();
    expect!(left <= ttl - late, "{left:?} left after a reply that was {late:?} late, of {ttl:?}");
    Ok(())
}

/// The replies to the renewals arrive around the deadline. A guard that has ended stays ended.
async fn a_late_renewal_revives_nothing(test: Test) -> Outcome {
    for after in [0.002, 0.01, 0.03, 0.06] {
        let client = test.client().await?;
        let held = client.acquire(&test.name()).await?;
        client.link.blackhole(Direction::ToClient);
        // A renewal's reply may have passed the link just before the fault, so let it take effect first.
        test.sleep_ttls(0.3).await;
        let deadline = deadline(&held);
        tokio::time::sleep((deadline + test.ttls(after)).saturating_since(Moment::now())).await;
        expect!(!held.check_held());
        client.link.heal();
        let until = Moment::now() + test.ttls(0.5);
        while Moment::now() < until {
            expect!(!held.is_held() && held.remaining().is_zero(), "a late renewal made it held again");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        expect_eq!(held.ended().await, Ended::Lost(Loss::Expired));
    }
    Ok(())
}

/// The holder's link recovers at the deadline, before the guard is dropped. The lock must stay taken for the grace
/// period, so that the work can stop.
async fn after_a_stall_nobody_holds_before_deadline_and_grace(test: Test) -> Outcome {
    let (holder, waiter) = (test.client().await?, test.client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    holder.link.blackhole(Direction::Both);
    let deadline = deadline(&held);
    let next = async {
        let next = waiter.acquire(&name).await?;
        Ok::<_, Failure>((Moment::now(), next))
    };
    let heal = async {
        held.ended().await;
        holder.link.heal();
    };
    let (next, ()) = test.within(8.0, "the take-over", async { tokio::join!(next, heal) }).await?;
    let (granted, next) = next?;
    let early = (deadline + test.grace()).saturating_since(granted);
    expect!(early.is_zero(), "taken over {early:?} before deadline and grace");
    next.release().await?;
    drop(held);
    Ok(())
}

/// Dropping the guard shows that the work has stopped, so the next holder need not wait for the grace period.
async fn after_a_stall_a_dropped_guard_frees_the_lock_before_that(test: Test) -> Outcome {
    let grace = test.long();
    let holder = test.client_with(test.options().with_grace(grace)).await?;
    let waiter = test.stall_proof_client().await?;
    let name = test.name();
    let held = holder.acquire(&name).await?;
    holder.link.blackhole(Direction::Both);
    let deadline = deadline(&held);
    held.ended().await;
    holder.link.heal();
    expect!(waiter.try_acquire(&name).await?.is_none(), "free although the guard lives");
    drop(held);
    let next = test.within(6.0, "the hand-over after the drop", waiter.acquire(&name)).await??;
    expect!(Moment::now() < deadline + grace, "only the lease's end freed it");
    next.release().await?;
    Ok(())
}

/// While the holder is cut off, its lease expires and another client acquires and releases the lock. Then the first
/// holder's delayed renewals arrive.
async fn a_lock_that_passed_on_does_not_come_back(test: Test) -> Outcome {
    let (holder, other) = (test.client().await?, test.stall_proof_client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    holder.link.blackhole(Direction::Both);
    let next = test.within(8.0, "the take-over", other.acquire(&name)).await??;
    next.release().await?;
    holder.link.heal();
    test.sleep_ttls(1.0).await;
    expect!(!held.check_held());
    let again = other.try_acquire(&name).await?.ok_or("a late renewal took the lock again")?;
    again.release().await?;
    Ok(())
}

async fn a_deleted_lock_is_noticed_and_not_made_again(test: Test) -> Outcome {
    let holder = test.stall_proof_client().await?;
    let (other, name) = (test.raw_client().await?, test.name());
    let held = holder.acquire(&name).await?.into_guard();
    test.delete_key(&name)?;
    // The next renewal detects the loss, before the lease ends.
    let loss = test.within(8.0, "the loss", held.ended()).await?;
    expect_eq!(loss, Ended::Lost(Loss::Revoked));
    expect!(!held.is_held() && held.cancellation().is_cancelled());
    other.held(&test.claim(&name)).await?;
    expect_eq!(held.release().await.map_err(|error| error.loss()), Err(Some(Loss::Revoked)));
    Ok(())
}

async fn work_is_stopped_before_another_holds(test: Test) -> Outcome {
    let (holder, waiter) = (test.client().await?, test.client().await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    expect_eq!(held.run(async { 42 }).await, Ok(42));
    holder.link.blackhole(Direction::Both);
    let work = async { (held.run(pending::<()>()).await, Moment::now()) };
    let next = async { (waiter.acquire(&name).await, Moment::now()) };
    let ((worked, stopped), (next, granted)) =
        // Poll the work before the waiter, because both may be ready at once on a busy machine.
        test.within(8.0, "the take-over", async { tokio::join!(biased; work, next) }).await?;
    expect_eq!(worked, Err(Loss::Expired));
    expect!(stopped <= granted, "the work went on for {:?}", stopped.saturating_since(granted));
    next?.release().await?;
    Ok(())
}

/// `max_hold` ends a lock even though its renewals succeed. A waiter gets the lock when the guard is dropped.
async fn a_hung_task_holds_no_longer_than_allowed(test: Test) -> Outcome {
    let longest = test.ttls(1.5);
    let options = test.options().with_ttl(test.long()).with_max_hold(longest);
    let holder = test.client_with(options).await?;
    let waiter = test.client().await?;
    let name = test.name();
    let began = Moment::now();
    let held = holder.acquire(&name).await?;
    let loss = test.within(8.0, "the end of the longest hold", held.ended()).await?;
    expect_eq!(loss, Ended::Lost(Loss::MaxHold));
    expect!(Moment::now() >= began + longest && !held.check_held());
    drop(held);
    let next = test.within(8.0, "the take-over", waiter.acquire(&name)).await??;
    next.release().await?;
    Ok(())
}

/// A process is stopped for longer than its ttl, with no rival. It detects the loss from its own clock.
async fn a_stopped_process_knows_its_loss_first_thing(test: Test) -> Outcome {
    let mut holder = test.holder().await?;
    holder.acquire(&test.name()).await?;
    holder.stop()?;
    test.sleep_ttls(1.2).await;
    holder.look()?;
    holder.resume()?;
    let look = holder.granted().await?;
    expect!(!look.held && look.remaining.is_zero(), "{look:?}");
    Ok(())
}
