//! Clients that share a store and a calendar, and suffer faults.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::SystemTime,
};

use lock_core::{
    Lock, Locks, Options, Result,
    backend::{Clock, Moment, PausedClock, Sleep},
    memory::Memory,
};
use tokio::sync::Notify;

use super::story::{Fault, FaultKind};
use crate::{
    calendar::at,
    support::{
        World,
        faulty::{Faulty, Injection, RequestKind, Script},
        secs,
    },
    timetable::DAY,
};

/// A clock whose time of day stands still during a step, so that the engine's random delays do not show in any record.
#[derive(Clone, Debug)]
pub(super) struct SteppedClock(pub(super) PausedClock, pub(super) Arc<AtomicU64>);

impl Clock for SteppedClock {
    fn now(&self) -> Moment {
        self.0.now()
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        self.0.sleep_until(deadline)
    }

    fn wall_time(&self) -> SystemTime {
        at(self.1.load(Relaxed))
    }
}

pub(super) struct Machine {
    pub(super) label: String,
    pub(super) locks: Locks,
    pub(super) lock: Lock,
    store: Memory,
    script: Script,
    was_hit: Arc<AtomicBool>,
}

impl Machine {
    pub(super) fn new(world: &World, clock: &SteppedClock, label: String) -> Self {
        let (backend, script) = Faulty::new(world.store.clone());
        // A long lease lets months pass with few renewals.
        let options = Options::default().with_ttl(secs(DAY)).with_label(&*label);
        let locks = Locks::with_clock(backend, options, Arc::new(clock.clone())).unwrap();
        let lock = locks.lock("report").unwrap();
        Self { label, locks, lock, store: world.store.clone(), script, was_hit: Arc::default() }
    }

    /// Runs `call`, which works under the lock `name`. Returns `None` if it fails or the machine crashes.
    pub(super) async fn suffer<T>(
        &self,
        fault: Option<Fault>,
        name: &str,
        call: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        let Some((kind, passing)) = fault else { return Some(call.await.unwrap()) };
        let (store, was_hit, crash) = (self.store.clone(), self.was_hit.clone(), Arc::new(Notify::new()));
        let (name, crashed, mut left) = (name.parse().unwrap(), crash.clone(), i32::from(passing));
        self.script.decide(move |request| {
            if kind == FaultKind::DeniedWrite && request != RequestKind::Write {
                return Injection::Pass;
            }
            left -= 1;
            if left != -1 {
                let is_dead = kind == FaultKind::Crash && left < 0;
                return if is_dead && request == RequestKind::Write {
                    Injection::Deny
                } else {
                    Injection::Pass
                };
            }
            was_hit.store(kind != FaultKind::LostLock || store.revoke(&name), Relaxed);
            match kind {
                FaultKind::LostRequest => Injection::Refuse,
                FaultKind::LostReply => Injection::LoseReply,
                FaultKind::DeniedWrite => Injection::Deny,
                FaultKind::LostLock => Injection::Pass,
                FaultKind::Crash => {
                    store.revoke(&name);
                    crashed.notify_one();
                    Injection::HangBefore
                }
            }
        });
        tokio::select! {
            biased;
            () = crash.notified() => None,
            result = call => result.inspect_err(|error| assert!(self.was_hit.load(Relaxed), "{error}")).ok(),
        }
    }

    /// Ends the fault. Returns `true` if it has hit a request.
    pub(super) fn recover(&self) -> bool {
        self.script.heal();
        self.was_hit.swap(false, Relaxed)
    }
}
