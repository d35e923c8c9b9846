use std::time::Duration;

use lock_core::guarantees::{Fault, Faults, Guarantees, Promise, Scope};

const OTHER_SERVER: &str = "use another server, such as Redis, because memcached is a cache";

pub(crate) const REMEDIES: &[(Promise, &str)] = &[
    (Promise::Exclusion(Fault::ServerRestart), OTHER_SERVER),
    (Promise::Exclusion(Fault::Eviction), OTHER_SERVER),
    (Promise::Exclusion(Fault::DataLoss), OTHER_SERVER),
];

/// Returns memcached's guarantees, which do not depend on its settings.
pub(crate) fn guarantees() -> Guarantees {
    let mut guarantees = Guarantees::nothing("memcached", Scope::Network);
    guarantees.exclusion = Faults::of(&[Fault::HolderCrash, Fault::HolderPause, Fault::Partition]);
    // Tokens come from the server's CAS counter, which is not an item and so cannot be evicted or flushed.
    guarantees.fencing = Faults::of(&[
        Fault::HolderCrash,
        Fault::HolderPause,
        Fault::Partition,
        Fault::ServerRestart,
        Fault::Eviction,
        Fault::DataLoss,
    ]);
    // We add two seconds to every expiry, and the server updates its clock only once a second.
    guarantees.expiry_lag = Duration::from_secs(3);
    guarantees
}
