use std::collections::BTreeMap;

use lock_core::backend::Mutex;

use crate::{plan::ELECTION, world::World};

/// The leaders of the election, and what its observers believe.
#[derive(Default)]
pub(crate) struct Leaders {
    addresses: Mutex<BTreeMap<u64, String>>,
    /// For each observer's label, the largest token that the observer has seen, and the token of its current leader.
    observed: Mutex<BTreeMap<String, (u64, Option<u64>)>>,
}

impl Leaders {
    /// Checks that the leader and all observers agree on the address for a token. They may report it in any order.
    pub(crate) fn has_address(&self, world: &World, token: u64, address: &str) {
        let mut addresses = self.addresses.lock();
        let known = addresses.entry(token).or_insert_with(|| address.into());
        world.check(known == address, ELECTION, || {
            format!("token {token} belongs to {known} and to {address}")
        });
    }

    pub(crate) fn observed(&self, world: &World, observer: &str, leader: Option<u64>) {
        world.log(ELECTION, || format!("{observer} sees the leader {leader:?}"));
        let mut observed = self.observed.lock();
        let (largest, present) = observed.entry(observer.into()).or_default();
        world.check(leader.is_none_or(|token| token >= *largest), ELECTION, || {
            format!("{observer} sees the leader {leader:?} after {largest}")
        });
        (*largest, *present) = (leader.unwrap_or(*largest), leader);
    }

    /// Checks that an observer knows the latest leader, which has led for a while.
    pub(crate) fn is_known_to(&self, world: &World, observer: &str) {
        let latest = self.addresses.lock().keys().next_back().copied();
        let seen = self.observed.lock().get(observer).and_then(|(_, present)| *present);
        world.check(latest.is_some() && seen == latest, ELECTION, || {
            format!("the latest leader is {latest:?}, and {observer} sees {seen:?}")
        });
    }
}
