//! Plays a scenario, which is a list of [`Step`]s, on many locks in lockstep.
//!
//! A backend often has separate code for new names, for retries and for batches. Each lock therefore plays another
//! [`Variant`] of the scenario. All locks take a step at the same time, so the first requests go alone and the others
//! can form a batch.

mod ledger;
mod probe;
mod stage;
mod step;
mod variant;

use std::time::Duration;

use futures_util::future::try_join_all;

pub(super) use self::step::{Step, permit, reader, writer};
use self::{
    stage::{Leases, Stage},
    variant::{VARIANTS, Variant},
};
use crate::{
    Test,
    case::{Failure, Outcome},
    raw_client::RawClient,
};

/// The least lease of a short-lived party.
const SHORT_LEASE: Duration = Duration::from_millis(1700);

/// Fails at the first step that gets a wrong answer on any lock.
///
/// An answer proves nothing if a stall has used up a lease that the step relies on. The scenario then starts over with
/// longer leases, and counts as stalled if those are used up too.
pub(super) async fn play(test: &Test, steps: &[Step]) -> Outcome {
    let clients = [test.raw_client().await?, test.raw_client().await?];
    let short_lease = test.lease().max(test.stretched(SHORT_LEASE));
    match play_with(test, &clients, short_lease, steps).await {
        Err(failure) if failure.is_stall() => play_with(test, &clients, 4 * short_lease, steps).await,
        outcome => outcome,
    }
}

async fn play_with(test: &Test, clients: &[RawClient; 2], short_lease: Duration, steps: &[Step]) -> Outcome {
    // These requests also let both clients connect before any short lease runs.
    let rounded = granted_length(test, &clients[0], short_lease.min(test.long())).await?;
    let long = granted_length(test, &clients[1], test.long()).await?;
    let leases = Leases { short: short_lease.min(test.long()), rounded, long };
    let stage = |variant: &Variant| Stage::new(test, clients, *variant, leases);
    let mut stages = try_join_all(VARIANTS.iter().map(stage)).await?;
    for (number, step) in (1..).zip(steps) {
        let during = format!("step {number}, {step:?}");
        try_join_all(stages.iter_mut().map(|stage| async {
            stage.take(*step).await.map_err(|failure| stage.explain(&during, failure))
        }))
        .await?;
        let after = format!("after {during}");
        try_join_all(stages.iter_mut().map(|stage| async {
            probe::run(stage).await.map_err(|failure| stage.explain(&after, failure))
        }))
        .await?;
    }
    try_join_all(stages.iter_mut().map(Stage::clear)).await.map(drop)
}

async fn granted_length(test: &Test, client: &RawClient, asked: Duration) -> Result<Duration, Failure> {
    let mut claim = test.claim(&test.name());
    claim.lease = asked;
    let length = client.held(&claim).await?.lease.length;
    client.release_with_retries(&claim).await?;
    Ok(length)
}
