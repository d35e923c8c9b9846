use lock_core::guarantees::{Fault, Faults, Guarantees, Scope, Takeover, Wakeup};

/// Returns the guarantees of every lock directory. On a disk, fencing tokens additionally survive a reboot.
pub(crate) const fn of_any_directory() -> Guarantees {
    let survived = Faults::of(&[Fault::HolderCrash, Fault::HolderPause, Fault::ServerClockStep]);
    let mut guarantees = Guarantees::nothing("file", Scope::Machine);
    guarantees.exclusion = survived.with(Fault::ServerRestart);
    guarantees.fencing = survived.with(Fault::DataLoss);
    guarantees.takeover = Takeover::Immediate;
    guarantees.wakeup = if crate::IS_PORTABLE { Wakeup::Poll } else { Wakeup::Push };
    guarantees.records = true;
    guarantees.record_wakeup = guarantees.wakeup;
    guarantees.inspection = true;
    guarantees.shares = true;
    guarantees
}
