use std::time::Duration;

use lock_core::guarantees::{Fault, Faults, Guarantees, Promise, Scope};
use lock_document::StoreOptions;

pub(crate) const REMEDIES: &[(Promise, &str)] = &[(
    Promise::Exclusion(Fault::Failover),
    "use etcd or ZooKeeper, because a client cannot find out how a store replicates its objects",
)];

/// Returns the default options, with the guarantees of every store that passes the probe.
pub(crate) fn store_options() -> StoreOptions {
    let survived =
        Faults::of(&[Fault::HolderCrash, Fault::HolderPause, Fault::Partition, Fault::ServerRestart]);
    let mut guarantees = Guarantees::nothing("S3", Scope::Network);
    (guarantees.exclusion, guarantees.fencing) = (survived, survived);
    let mut options = StoreOptions::new(guarantees);
    // A grant without a read ignores the token floor. The floor matters after a restore, which brings back an old ETag,
    // and after a deletion on MinIO, which then ignores `If-Match`. However, the floor advances only once a second, so
    // it promises nothing for a grant this soon after the release.
    options.reuse_for = Duration::from_millis(500);
    options
}
