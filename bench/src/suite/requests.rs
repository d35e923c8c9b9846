//! How many requests a lock sends to a server that speaks HTTP.

use std::collections::BTreeMap;

use super::Link;
use crate::{
    backends::contenders,
    failure::{Failure, Result},
    target::Target,
};

const PAIRS: u32 = 20;

/// Returns the mean number of requests of an acquire and a release, for each contender. `url` must lead through `link`.
///
/// # Errors
///
/// A contender cannot connect or lock.
///
/// # Cancel safety
///
/// The locks stay on the server.
pub async fn requests_of_a_pair(url: &str, link: &mut Link) -> Result<BTreeMap<String, f64>> {
    let mut target = Target::new(url)?;
    let scratch = target.isolate()?;
    let counts = count(&target, link).await;
    scratch.remove().await?;
    counts.map_err(|failure| Failure::new(target.redact(failure.text())))
}

async fn count(target: &Target, link: &mut Link) -> Result<BTreeMap<String, f64>> {
    let mut counts = BTreeMap::new();
    for contender in contenders::on(target, false) {
        let client = contender.open(target).await?;
        let mut lock = client.lock(&target.name("requests"))?;
        // The first pair also connects, and creates the lock.
        lock.pair().await?;
        let before = link.requests()?;
        for _ in 0..PAIRS {
            lock.pair().await?;
        }
        counts.insert(contender.identity().name, (link.requests()? - before) as f64 / f64::from(PAIRS));
        client.close().await;
    }
    Ok(counts)
}
