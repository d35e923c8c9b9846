use std::{fmt, time::Duration};

use fastrand::Rng;

use super::{
    checker::Terms,
    fault::Fault,
    work::{Pattern, Work},
};
use crate::Fixture;

/// The work and the faults of one round, as determined by its seed.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) terms: Terms,
    pub(super) pattern: Pattern,
    /// Whether tasks share the locks.
    pub(super) shared: bool,
    /// Whether the clients also run jobs and an election.
    pub(super) recipes: bool,
    /// The work of each client in this process.
    pub(super) clients: Vec<Work>,
    /// The work of each client in a separate process.
    pub(super) processes: Vec<Work>,
    pub(super) strikes: Vec<PlannedFault>,
}

/// A fault and its timing.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedFault {
    pub(super) fault: Fault,
    /// The delay after the previous fault has healed.
    pub(super) after: Duration,
    pub(super) length: Duration,
    /// Selects one of the clients that the fault can affect.
    pub(super) victim: usize,
}

/// How long a lock may stay free while it has a waiter and all clients are alive. This is enough to reconnect
/// and to retry a release and an acquire on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A lease so long that waiting for it to expire cannot be mistaken for a normal delay.
const LONG: Duration = Duration::from_secs(12);

/// A lease that is short enough to expire during a round, but long enough for a loaded machine to renew in time.
const SHORT: Duration = Duration::from_secs(4);

impl Plan {
    pub(super) fn new(fixture: &dyn Fixture, seed: u64, round: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        // With long leases, having to wait for an expiry is a bug. Short leases are expected to expire.
        let long = rng.bool();
        let ttl = if long { LONG } else { SHORT };
        let patterns = if long { &Pattern::ALL[..] } else { &Pattern::ALL[..3] };
        let pattern = patterns[rng.usize(0..patterns.len())];
        let possible: Vec<_> =
            Fault::of(fixture).into_iter().filter(|fault| !(long && fault.affects_a_process())).collect();
        let longest = if long { Duration::from_secs(4) } else { ttl.mul_f64(1.5) };
        let strikes = (0..rng.usize(1..5)).map(|_| PlannedFault {
            fault: possible[rng.usize(0..possible.len())],
            after: Duration::from_millis(rng.u64(100..1500)),
            length: longest.mul_f64(rng.f64().powi(2)),
            victim: rng.usize(..),
        });
        let mut strikes: Vec<_> = strikes.collect();
        // Change the password in every fourth round. This draws no random value, so known seeds keep their work and
        // their other faults. The change comes last, because a later fault could delay the refusal of the old password.
        if seed % 4 == 1 && Fault::PasswordChange.is_possible(fixture) {
            let (after, length) = (Duration::from_secs(1), Duration::ZERO);
            strikes.push(PlannedFault { fault: Fault::PasswordChange, after, length, victim: 0 });
        }
        let lag = fixture.guarantees().expiry_lag;
        // Allow for two leases, because a restarted server may restart all leases.
        let max_idle = if long { TIMEOUT } else { TIMEOUT + 2 * (ttl + ttl / 10) + lag };
        let processes = usize::from(crate::Need::Processes.met_by(fixture)) * 2;
        // Use a separate generator, so that the other random values stay the same for each seed.
        let shared =
            fixture.guarantees().shares && pattern != Pattern::Bursts && Rng::with_seed(!seed).bool();
        let recipes = fixture.guarantees().records;
        let mut work = |count| {
            (0..count).map(|_| Work { round, recipes, ..Work::new(pattern, shared, ttl, &mut rng) }).collect()
        };
        let (clients, processes) = (work(2), work(processes));
        let terms = Terms { ttl, max_idle, floods: pattern == Pattern::Bursts };
        Self { terms, pattern, shared, recipes, clients, processes, strikes }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = if self.shared { ", shared" } else { "" };
        write!(f, "{}{shared}, ttl {:?}", self.pattern, self.terms.ttl)?;
        self.strikes.iter().try_for_each(|strike| write!(f, ", {}", strike.fault))
    }
}
