use std::time::Duration;

use lock_core::guarantees::{Fairness, Fault, Faults, Guarantees, Scope, Wakeup};

/// Returns the guarantees of every etcd cluster. Raft replicates revisions and leases, and the servers measure leases
/// with a monotonic clock.
pub(crate) fn least() -> Guarantees {
    const SURVIVED: Faults = Faults::of(&[
        Fault::HolderCrash,
        Fault::HolderPause,
        Fault::Partition,
        Fault::ServerRestart,
        Fault::Failover,
        Fault::ServerClockStep,
        Fault::Eviction,
    ]);
    let mut guarantees = Guarantees::nothing("etcd", Scope::Network);
    guarantees.exclusion = SURVIVED;
    guarantees.fencing = SURVIVED;
    // The server looks for expired leases twice a second, and removes them through Raft.
    guarantees.expiry_lag = Duration::from_secs(1);
    guarantees.fairness = Fairness::Fifo;
    guarantees.wakeup = Wakeup::Push;
    guarantees.records = true;
    guarantees.record_wakeup = Wakeup::Push;
    guarantees.inspection = true;
    guarantees.shares = true;
    guarantees
}
