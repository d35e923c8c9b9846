//! Compares locks on a new name each time with locks on names that were used before.

use std::{sync::Arc, time::Duration};

use super::NameRates;
use crate::{
    backends::contenders,
    contender::Client,
    failure::{Failure, Result},
    measure::now,
    plan::Plan,
    results::{Kind, Workload},
    target::Target,
    workload::{TASKS, together},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    Used,
    New,
}

/// Measures polylock and the *cheapest* lock, with one task and with 64. The locks' data is not removed, so do not use
/// the server for anything else.
///
/// # Errors
///
/// Returns an error if a contender fails to connect or to lock.
///
/// # Cancel safety
///
/// If you drop the future, some locks may stay held.
pub async fn new_names(url: &str, plan: &Plan) -> Result<Vec<NameRates>> {
    let mut target = Target::new(url)?;
    target.isolate(polylock::backend::scratch)?;
    let mut all = Vec::new();
    for contender in contenders::rivals(&target, false) {
        if contender.lacks(Workload::Throughput).is_none() {
            let (contender, client) = (contender.identity(), contender.open(&target).await?);
            rate(&client, &target, TASKS, Names::Used, plan.warm_up(target.backend()) / 2).await?;
            all.extend([1, TASKS].map(|tasks| {
                (
                    client.clone(),
                    NameRates { contender: contender.clone(), tasks, used: Vec::new(), new: Vec::new() },
                )
            }));
        }
    }
    for round in 0..plan.rounds {
        for (client, NameRates { contender, tasks, used, new }) in &mut all {
            let span = plan.span() / if contender.kind == Kind::Ours { 2 } else { 4 };
            let mut turns = [(Names::Used, used), (Names::New, new)];
            turns.rotate_left(round % 2);
            for (names, rates) in turns {
                let failed = |failure| Failure::new(format!("{}: {failure}", contender.name));
                rate(client, &target, *tasks, names, span / 10).await.map_err(failed)?;
                rates.push(rate(client, &target, *tasks, names, span).await.map_err(failed)?);
            }
        }
    }
    Ok(all.into_iter().map(|(_, rates)| rates).collect())
}

/// Returns the number of acquire-release pairs per second.
async fn rate(
    client: &Arc<dyn Client>,
    target: &Target,
    tasks: usize,
    names: Names,
    span: Duration,
) -> Result<f64> {
    let (prefix, begin) = (target.name("order"), now());
    let end = begin + span.as_nanos() as u64;
    let task = |task| pairs(client.clone(), prefix.clone(), task, names, end);
    let pairs: u64 = together((0..tasks as u64).map(task)).await?.iter().sum();
    Ok(pairs as f64 * 1e9 / (now() - begin) as f64)
}

async fn pairs(client: Arc<dyn Client>, prefix: String, task: u64, names: Names, end: u64) -> Result<u64> {
    let mut count = 0;
    while count == 0 || now() < end {
        // Random names spread over the server's whole index, as UUIDs do.
        let number = if names == Names::New { fastrand::u64(..) } else { task };
        client.uncontended_lock(&format!("{prefix}-{number:016x}"))?.pair().await?;
        count += 1;
    }
    Ok(count)
}
