//! Checks when a lock passes on after its holder's process is killed or stopped.

use std::sync::Arc;

use lock_core::{backend::Moment, guarantees::Promise};

use crate::{
    Need, Test,
    case::{Case, Outcome, case},
    holder::Holder,
    soak::stalls::Stalls,
};

pub(crate) const CASES: &[Case] = &[
    case!(
        a_killed_process_wakes_its_waiters_at_once,
        Need::Processes,
        Need::Promised(Promise::ImmediateTakeover),
        Need::Promised(Promise::Push)
    ),
    case!(
        a_killed_process_passes_its_lock_on_at_once,
        Need::Processes,
        Need::Promised(Promise::ImmediateTakeover)
    ),
    case!(a_stopped_process_is_passed_over_when_its_lease_ends, Need::Processes),
];

/// Returns a holder whose lease would last far longer than the case.
async fn lasting_holder(test: &Test) -> Result<Holder, crate::case::Failure> {
    Holder::start(&test.server().url(None), test.long(), test.history().clone()).await
}

async fn a_killed_process_wakes_its_waiters_at_once(test: Test) -> Outcome {
    let client = Arc::new(test.client().await?);
    for _ in 0..test.rounds(2, 20) {
        let name = test.name();
        let mut holder = lasting_holder(&test).await?;
        let hold = holder.acquire(&name).await?;
        let waiting = client.waiting(&name).await;
        // Give the waiter time to stop polling. The holder's lease is many times longer.
        test.sleep_ttls(1.0).await;
        holder.kill()?;
        let next = test.within(4.0, "the lock of a process that is gone", waiting).await???;
        expect!(Moment::now() < hold.at + hold.remaining);
        drop(next);
    }
    Ok(())
}

/// The lock passes from a killed process to a waiting process. When the second process is killed too, `try_acquire`
/// succeeds.
async fn a_killed_process_passes_its_lock_on_at_once(test: Test) -> Outcome {
    let (client, name) = (test.long_lease_client().await?, test.name());
    let (mut one, mut two) = (lasting_holder(&test).await?, lasting_holder(&test).await?);
    let hold = one.acquire(&name).await?;
    two.ask(&name)?;
    one.kill()?;
    let next = test.within(8.0, "the waiting process", two.granted()).await??;
    expect!(next.at < hold.at + hold.remaining && next.token > hold.token);
    expect!(client.try_acquire(&name).await?.is_none());
    two.kill()?;
    let last = client.try_acquire(&name).await?.ok_or("the lock of a process that is gone is busy")?;
    expect_above!(last.fencing_token(), next.token);
    Ok(())
}

/// The lock must not pass on before the lease ends, because the process may resume at any moment. It must not pass on
/// much later either.
async fn a_stopped_process_is_passed_over_when_its_lease_ends(test: Test) -> Outcome {
    let (mut holder, client) = (test.holder().await?, test.client().await?);
    let name = test.name();
    let hold = holder.acquire(&name).await?;
    let stalls = Stalls::start();
    holder.stop()?;
    let stopped = Moment::now();
    let time_limit = test.limit(4.0);
    let _next =
        client.acquire_within(&name, time_limit).await?.ok_or("it still waits for a stopped process")?;
    let (now, until) = (Moment::now(), hold.at + hold.remaining);
    expect!(now >= until, "{:?} before the stopped process stops holding", until.saturating_since(now));
    let took = now.saturating_since(stopped);
    expect!(took <= test.takeover() + stalls.worst(), "the take-over took {took:?}");
    Ok(())
}
