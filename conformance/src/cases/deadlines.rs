//! Checks which requests extend a lease, by how much, and what remains of a claim after it has expired.
//!
//! A lease has ended too early if a rival's grant *arrives* before its end, and too late if requests that were *sent* after
//! its end find the lock busy. A slow client can cause neither.

use std::{iter, mem, pin::pin, time::Duration};

use futures_util::future::try_join_all;
use lock_core::{
    ErrorKind, FencingToken, Name,
    backend::{Attempt, Claim, Grant, Lease, Moment, Release, Renewal, Shares, Written},
    guarantees::Promise,
    state::LockStatus,
};
use tokio::time::sleep;

use super::support::{allowance, counts_from_first_look, sleep_past, write, writer_and_reader};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
    poll_times::poll_times,
    raw_client::RawClient,
    soak::stalls::Stalls,
};

const RECORDS: Need = Need::Promised(Promise::Records);
const INSPECTION: Need = Need::Promised(Promise::Inspection);

pub(crate) const CASES: &[Case] = &[
    case!(a_grant_inherits_no_deadline_from_the_last_holder),
    case!(renewals_restart_the_lease_and_do_not_add_up),
    case!(repeated_acquires_restart_the_lease_and_do_not_add_up),
    case!(a_reply_that_is_read_late_adds_nothing_to_the_lease),
    case!(a_waiter_that_asks_again_keeps_its_place, Need::Promised(Promise::Fifo)),
    case!(requests_of_other_claims_move_no_deadline).checks(Law::Exact),
    case!(simultaneous_requests_keep_their_own_leases_and_labels).checks(Law::Exact),
    case!(a_busy_attempt_does_not_shorten_the_holders_lease).checks(Law::Exact),
    case!(an_owner_whose_lease_has_ended_gets_a_larger_token).checks(Law::Idempotent),
    case!(an_owner_whose_lease_has_ended_writes_no_record, RECORDS).checks(Law::OnlyHolder),
    case!(a_record_moves_no_deadline_and_outlives_it, RECORDS).checks(Law::Beside),
    case!(an_eviction_moves_no_deadline, INSPECTION).checks(Law::Inspection),
    case!(an_owner_whose_lease_has_ended_is_not_shown, INSPECTION).checks(Law::Inspection),
];

/// How often a case repeats a request. If each repetition wrongly added a lease to the deadline, the sum would exceed
/// the expiry lag of any server.
const REPEATS: u32 = 10;

/// Returns a claim whose lease outlasts a few requests, and is not a whole number of seconds.
fn short_claim(test: &Test, name: &Name) -> Claim {
    let mut claim = test.claim(name);
    claim.lease = claim.lease.max(test.stretched(Duration::from_millis(1700)));
    claim
}

/// Ends the case as stalled if the lease has run out before the case was done with it.
fn still_running(lease: Lease) -> Outcome {
    if Moment::now() < lease.end() {
        return Ok(());
    }
    Err(Failure::stalled("a lease ended before the case was done with it"))
}

/// Pauses a request at each of its first `await`s, for at most half of the lease in total.
async fn with_pauses<T: Send>(request: impl Future<Output = T> + Send, lease: Lease) -> T {
    let mut request = pin!(request);
    for _ in 0..5 {
        if let Some(answer) = poll_times(&mut request, 1).await {
            return answer;
        }
        sleep(lease.length / 10).await;
    }
    request.await
}

/// A held lock whose lease a case observes.
struct Scene {
    test: Test,
    holder: RawClient,
    rival: RawClient,
    claim: Claim,
    token: FencingToken,
    lease: Lease,
    /// When the reply to the request that started the lease arrived.
    answered: Moment,
}

impl Scene {
    async fn new(test: Test) -> Result<Self, Failure> {
        let (holder, rival) = (test.raw_client().await?, test.raw_client().await?);
        // Use the lock once, so that it exists on the server and both clients have opened their connections.
        let earlier = test.long_claim(&test.name());
        for client in [&rival, &holder] {
            client.held(&earlier).await?;
        }
        holder.release_with_retries(&earlier).await?;
        let claim = short_claim(&test, &earlier.name);
        let Grant { token, lease, .. } = holder.held(&claim).await?;
        Ok(Self { test, holder, rival, claim, token, lease, answered: Moment::now() })
    }

    fn restart(&mut self, lease: Lease) {
        (self.lease, self.answered) = (lease, Moment::now());
    }

    /// Sleeps until a third of the lease is over, so that restarting the lease would move its deadline noticeably.
    async fn pass_a_third(&self) {
        sleep((self.lease.since + self.lease.length / 3).saturating_since(Moment::now())).await;
    }

    /// Lets the rival take the lock over, and checks that this is possible neither too early nor too late.
    async fn ends_on_time(&mut self) -> Outcome {
        let (next, length) = (short_claim(&self.test, &self.claim.name), self.lease.length);
        let mut counted_from = (!counts_from_first_look(&self.test, &self.rival, &self.claim.name).await?)
            .then_some(self.answered);
        let (stalls, mut was_overdue) = (Stalls::start(), false);
        loop {
            let sent = Moment::now();
            if let Attempt::Held(grant) = self.rival.attempt(&next).await? {
                let after = Moment::now().saturating_since(self.lease.since);
                if after < length {
                    return Err(Failure::new(format!(
                        "expected the lock to stay taken for its lease of {length:?}, but saw a rival get it after {after:?}"
                    )));
                }
                (self.claim, self.token) = (next, grant.token);
                self.restart(grant.lease);
                return Ok(());
            }
            let after = sent.saturating_since(*counted_from.get_or_insert_with(Moment::now));
            if was_overdue {
                return Err(Failure::new(format!(
                    "expected the lock to be free after its lease of {length:?}, but saw it busy after {after:?}"
                )));
            }
            // Allow one more request after the limit, because the first late request may only have woken up a stalled
            // server.
            was_overdue = after > length + allowance(&self.test) + stalls.worst();
            sleep(length / 25).await;
        }
    }

    /// Waits until the lease has ended, without another claim taking its place.
    async fn expire(&self) -> Outcome {
        self.holder.look_at(&self.claim.name).await;
        sleep_past(&self.test, self.lease.length).await
    }

    async fn write(&self, number: u32, value: &str) -> Result<Written, Failure> {
        let write = write(self.token, number, value);
        self.holder.write_record(&self.claim, &write).await
    }

    async fn write_in_time(&self, value: &str) -> Outcome {
        let written = self.write(1, value).await?;
        still_running(self.lease)?;
        expect_eq!(written, Written::Written);
        Ok(())
    }

    /// Checks that the record has this value, and reports that its writer no longer holds the lock.
    async fn has_left_record(&self, value: &str) -> Outcome {
        let record = self.holder.answer(|| self.holder.backend.read_record(&self.claim.name, "")).await?;
        let record = record.ok_or("expected the record to outlive the lease, but saw none")?;
        expect_eq!(String::from_utf8_lossy(&record.value), value);
        expect_eq!(record.writer_holds, false, "after the end of the writer's lease");
        Ok(())
    }
}

/// The first grant follows a long lease that was released, and the second follows one that has expired.
async fn a_grant_inherits_no_deadline_from_the_last_holder(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    scene.ends_on_time().await?;
    scene.ends_on_time().await
}

async fn renewals_restart_the_lease_and_do_not_add_up(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    scene.pass_a_third().await;
    for _ in 0..REPEATS {
        let renewal = scene.holder.renew(&scene.claim).await?;
        let Renewal::Kept(lease) = renewal else {
            still_running(scene.lease)?;
            return Err(Failure::new("expected Kept for a renewal within the lease").but(&renewal));
        };
        scene.restart(lease);
    }
    scene.ends_on_time().await
}

async fn repeated_acquires_restart_the_lease_and_do_not_add_up(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    scene.pass_a_third().await;
    for _ in 0..REPEATS {
        let grant = scene.holder.held(&scene.claim).await?;
        scene.restart(grant.lease);
    }
    scene.ends_on_time().await
}

/// Catches a backend that counts the lease from the reply, even if the suite cannot delay that backend's connection.
async fn a_reply_that_is_read_late_adds_nothing_to_the_lease(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    let renewal = with_pauses(scene.holder.renew(&scene.claim), scene.lease).await?;
    still_running(scene.lease)?;
    let Renewal::Kept(lease) = renewal else {
        return Err(Failure::new("expected Kept for a renewal within the lease").but(&renewal));
    };
    scene.restart(lease);
    scene.ends_on_time().await?;

    let grant = with_pauses(scene.rival.held(&scene.claim), scene.lease).await;
    still_running(scene.lease)?;
    scene.restart(grant?.lease);
    scene.ends_on_time().await
}

/// The first waiter asks again early, is silent for most of a lease, and then keeps polling. It must stay ahead of the
/// second waiter, and of a newcomer that does not queue.
async fn a_waiter_that_asks_again_keeps_its_place(test: Test) -> Outcome {
    let client = test.raw_client().await?;
    let waiters = writer_and_reader(&test).into_iter().map(|shares| keeps_its_place(&test, &client, shares));
    try_join_all(waiters).await.map(drop)
}

async fn keeps_its_place(test: &Test, client: &RawClient, shares: Shares) -> Outcome {
    let (name, lag) = (test.name(), test.fixture().guarantees().expiry_lag);
    let [holder, second, newcomer] = [false, true, false].map(|queue| test.long_claim(&name).queued(queue));
    let mut first = short_claim(test, &name).sharing(shares).queued(true);
    // The silence ends a fifth of a lease after the first lease, which must be enough for the server to expire that one.
    first.lease =
        first.lease.max(test.stretched((6 * lag).clamp(Duration::from_secs(3), Duration::from_secs(6))));
    client.held(&holder).await?;
    let mut place = Lease::new(Moment::now(), first.lease);
    let end = place.end() + lag + first.lease / 4;
    client.busy(&first).await?;
    for pause in [0.4, 0.8].into_iter().chain(iter::repeat(0.125)) {
        if Moment::now() >= end {
            break;
        }
        sleep((place.since + first.lease.mul_f64(pause)).saturating_since(Moment::now())).await;
        client.busy(&second).await?;
        let renewed = Lease::new(Moment::now(), first.lease);
        client.busy(&first).await?;
        still_running(mem::replace(&mut place, renewed))?;
    }
    client.release(&holder).await?;
    let single_try = client.attempt(&newcomer).await?;
    let first_waiter = client.attempt(&first).await?;
    still_running(place)?;
    expect_match!(single_try, Attempt::Busy(_), "two claims were waiting");
    expect_match!(first_waiter, Attempt::Held(_), "the lock was released");
    Ok(())
}

/// Other owners send requests with a long and a short lease, and the holder's client renews another lock.
async fn requests_of_other_claims_move_no_deadline(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    let Scene { test, holder, claim, .. } = &scene;
    for stranger in [test.claim_for(&claim.name, 0.2), test.long_claim(&claim.name)] {
        expect_eq!(holder.renew(&stranger).await?, Renewal::Lost);
        expect_eq!(holder.release_with_retries(&stranger).await?, Release::Absent);
    }
    let waiter = test.long_claim(&claim.name).queued(true);
    holder.attempt(&waiter).await?;
    holder.release_with_retries(&waiter).await?;
    let beside = test.long_claim(&test.name());
    holder.held(&beside).await?;
    holder.renew(&beside).await?;
    scene.ends_on_time().await
}

/// Catches a backend that sets the lock's expiry whether or not the attempt has succeeded.
async fn a_busy_attempt_does_not_shorten_the_holders_lease(test: Test) -> Outcome {
    let (holder, rival) = (test.raw_client().await?, test.raw_client().await?);
    let claim = test.long_claim(&test.name());
    let lease = holder.held(&claim).await?.lease;
    for queue in [false, true] {
        let attempt = test.claim(&claim.name).queued(queue);
        rival.attempt(&attempt).await?;
    }
    sleep(test.lease() + test.grace() + test.fixture().guarantees().expiry_lag).await;
    let renewal = holder.renew(&claim).await?;
    still_running(lease)?;
    expect_match!(renewal, Renewal::Kept(_), "other owners had asked for the lock with a shorter lease");
    Ok(())
}

async fn an_owner_whose_lease_has_ended_gets_a_larger_token(test: Test) -> Outcome {
    let scene = Scene::new(test).await?;
    scene.expire().await?;
    let grant = scene.holder.held(&scene.claim).await?;
    expect_above!(grant.token, scene.token, "the same owner acquired the lock after its lease had ended");
    Ok(())
}

async fn an_owner_whose_lease_has_ended_writes_no_record(test: Test) -> Outcome {
    let scene = Scene::new(test).await?;
    scene.write_in_time("in time").await?;
    scene.expire().await?;
    expect_eq!(scene.write(2, "too late").await?, Written::NotHeld, "after the end of the lease");
    scene.has_left_record("in time").await
}

/// The record is written with a claim that asks for a long lease. The backend must ignore that lease.
async fn a_record_moves_no_deadline_and_outlives_it(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    scene.pass_a_third().await;
    scene.claim.lease = scene.test.long();
    scene.write_in_time("kept").await?;
    scene.ends_on_time().await?;
    scene.has_left_record("kept").await
}

async fn an_eviction_moves_no_deadline(test: Test) -> Outcome {
    let mut scene = Scene::new(test).await?;
    scene.pass_a_third().await;
    let Scene { rival, claim, .. } = &scene;
    let evicted = rival.evict(&claim.name, claim.owner).await?;
    still_running(scene.lease)?;
    expect_eq!(evicted, true);
    scene.ends_on_time().await?;
    let renewal = scene.rival.renew(&scene.claim).await?;
    still_running(scene.lease)?;
    expect_match!(renewal, Renewal::Kept(_), "the previous holder was evicted");
    Ok(())
}

async fn an_owner_whose_lease_has_ended_is_not_shown(test: Test) -> Outcome {
    let scene = Scene::new(test).await?;
    scene.expire().await?;
    let Scene { holder, claim: Claim { name, owner, .. }, .. } = &scene;
    match holder.backend.names(name.as_str()).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {}
        names => expect_eq!(names?, Vec::<Name>::new()),
    }
    expect_eq!(holder.answer(|| holder.backend.status(name)).await?, LockStatus::default());
    expect_eq!(holder.evict(name, *owner).await?, false);
    Ok(())
}

/// Catches a batch that gives all of its claims the lease or the label of one of them.
async fn simultaneous_requests_keep_their_own_leases_and_labels(test: Test) -> Outcome {
    let client = test.raw_client().await?;
    let mut claims = Vec::new();
    for number in 0..24 {
        // Use each lock once, because a backend may leave new locks out of its batches.
        let earlier = test.long_claim(&test.name());
        client.held(&earlier).await?;
        client.release_with_retries(&earlier).await?;
        let claim = if number / 2 % 2 == 0 {
            short_claim(&test, &earlier.name)
        } else {
            test.long_claim(&earlier.name)
        };
        claims.push(claim.labelled(format!("label:{}", number / 3)));
    }
    let grants = try_join_all(claims.iter().map(|claim| client.held(claim))).await?;
    try_join_all(claims[16..].iter().map(|claim| client.renew(claim))).await?;
    for claim in claims.iter().filter(|_| test.fixture().guarantees().inspection) {
        for holder in client.answer(|| client.backend.status(&claim.name)).await?.holders {
            expect_eq!(*holder.label, *claim.label);
        }
    }
    sleep_past(&test, grants[0].lease.length).await?;
    for (claim, grant) in claims.iter().zip(grants) {
        let renewal = client.renew(claim).await?;
        if claim.lease == test.long() {
            still_running(grant.lease)?;
            expect_match!(renewal, Renewal::Kept(_), "the claim had asked for a long lease");
        } else {
            expect_eq!(renewal, Renewal::Lost, "the claim had asked for a short lease");
        }
    }
    Ok(())
}
