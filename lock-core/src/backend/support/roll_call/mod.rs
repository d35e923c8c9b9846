//! Ends a server's quarantine as soon as every client that could hold a lock has checked in, as NFS does after a restart.
//!
//! # The rule
//!
//! 1. Every client keeps an entry on a *roster* on the server, and removes it when it closes. The server numbers the
//!    joins. A grant or a renewal counts only if its answer arrives while the entry lasts.
//! 2. A new client takes no lock until an admitted client has seen its number, and so becomes its *sponsor*.
//! 3. On a server with replicas, a client that has run steadily for ten seconds *promises* with each heartbeat to be a
//!    sponsor for ten more. While no promise is running, a new client needs no sponsor. A short `ttl` shortens both times.
//! 4. On a new server, a client *checks in* once each of its locks is renewed, released, or over with its grace. It
//!    *objects* instead if the server lacks a join that it has seen, or does not follow the server that it last knew.
//! 5. The quarantine ends when the whole surviving roster has checked in, nobody has objected, and one client has
//!    *vouched*, which means that it arrived while its promise was running.
//!
//! # Why it is safe
//!
//! The new server has a prefix of the old one's history. Take any holder:
//!
//! - If it is on the surviving roster, it either checks in or keeps the quarantine going.
//! - If the new server knows that its entry has expired, it also knows all its leases, which were confirmed earlier.
//! - If its entry was lost, its sponsor objects. Had that sponsor left, its departure would be lost too, so it would stay
//!   absent. If the sponsor's own entry was lost, the same applies to its sponsor.
//! - If it had no sponsor, it has outwaited every earlier promise. Whoever promised later has seen its join and objects,
//!   so nobody is left to vouch.
//!
//! Nothing depends on which replica is promoted. The roll call only ever shortens a quarantine, and only that of the
//! latest failover. It cannot cover a holder that never joins, because it accepts failovers or may not use the roster.
//!
//! # The parts
//!
//! [`member`] applies the rule to each heartbeat, which [`heartbeat`] sends to the backend's [`Roster`]. [`RollCall`]
//! watches the backend's grants, and amends its hazards.

mod heartbeat;
mod holds;
mod member;
mod pace;
mod roster;

use std::{sync::Arc, time::Duration};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(crate) use self::pace::LONGEST_PROMISE;
pub use self::{
    heartbeat::Heartbeat,
    roster::{Attendance, CallAnswer, CallState, Roster, RosterState},
};
use self::{holds::Holds, member::Member, pace::Pace};
use crate::{
    Error, ErrorKind, Result,
    backend::{
        Attempt, Claim, Clock, Grant, Hazard, Hazards, Intent, Moment, Mutex, RenewNotifier, Renewal,
        contract::hazard::{EarlyEnd, Effect},
    },
    guarantees::Fault,
};

/// One client's part in the roll call of its server.
///
/// A backend tells it about each new connection, and passes each acquire, renewal and release through it. It has no
/// effect on a server without a [`Roster`], or for a client that accepts failovers.
#[derive(Debug)]
pub struct RollCall {
    clock: Arc<dyn Clock>,
    pace: Pace,
    takes_part: bool,
    state: Mutex<State>,
    /// Asks for a heartbeat now.
    beat_now: Notify,
    /// Fires after each heartbeat, whether or not it was answered.
    has_beaten: Notify,
    renew_notifier: RenewNotifier,
}

/// A server process that keeps a roster.
#[derive(Clone, Debug)]
pub struct Host {
    /// The server's name for messages, such as `Redis at db:6379`.
    pub name: String,
    /// An ID without spaces, which changes with every restart and promotion.
    pub id: Arc<str>,
    /// Whether the server has replicas.
    pub has_replicas: bool,
}

#[derive(Debug)]
struct State {
    member: Member,
    /// The locks of claims that accept failovers, and so bypass the roster.
    bypassing: Holds,
    /// The hazards as the backend has reported them.
    reported: Hazards,
    amended: Hazards,
    /// A token that is cancelled when a quarantine in `amended` may have ended early.
    early_end: CancellationToken,
    /// The error of the last heartbeat.
    failure: Option<Error>,
    /// Whether the wait for a sponsor has been logged.
    is_sponsor_overdue: bool,
}

impl RollCall {
    /// Creates the roll call of a client. It renews the client's locks through `renew_notifier`, and sends a heartbeat
    /// whenever that notifier fires, as it must when a connection ends.
    #[must_use]
    pub fn new(intent: &Intent, clock: Arc<dyn Clock>, renew_notifier: RenewNotifier) -> Self {
        let pace = Pace::new(intent);
        let state = State {
            member: Member::new(pace),
            bypassing: Holds::default(),
            reported: None,
            amended: None,
            early_end: CancellationToken::new(),
            failure: None,
            is_sponsor_overdue: false,
        };
        Self {
            clock,
            pace,
            takes_part: !intent.accept.contains(Fault::Failover),
            state: Mutex::new(state),
            beat_now: Notify::new(),
            has_beaten: Notify::new(),
            renew_notifier,
        }
    }

    /// Reports the server of a new connection with its hazards. `host` is `None` if that server keeps no roster.
    ///
    /// If the server is another one than before, this first calls `close_others`. That function must make sure that no
    /// later request uses a connection to an earlier server.
    pub fn meet(&self, host: Option<Host>, hazards: Hazards, close_others: impl FnOnce()) {
        let (mut state, host) = (self.state.lock(), host.filter(|_| self.takes_part));
        let is_successor = host.as_ref().is_some_and(|host| state.member.knows_another_than(host));
        if is_successor {
            close_others();
        }
        state.member.meet(host, self.clock.now());
        state.reported = hazards;
        state.amend(self.clock.now());
        if is_successor {
            // A client that has left must join again to learn when the quarantine ends. An acquire repeats a failure.
            let _ = state.member.enrol_again();
            self.renew_notifier.notify();
        }
    }

    /// Returns the reported hazards, with their quarantine as short as the roll call allows.
    #[must_use]
    pub fn hazards(&self) -> Hazards {
        self.state.lock().amended.clone()
    }

    /// Sends an acquire once this client is admitted, and remembers its grant. If the server has changed or lost
    /// this client's entry meanwhile, the grant may be gone too, so the acquire is repeated.
    ///
    /// # Errors
    ///
    /// Returns the error of `request`, and a transient error if the client is not admitted.
    ///
    /// # Cancel safety
    ///
    /// Cancellation has the same effect as for `request`.
    pub async fn acquire<F: Future<Output = Result<Attempt>>>(
        self: &Arc<Self>,
        claim: &Claim,
        request: impl Fn() -> F,
    ) -> Result<Attempt> {
        loop {
            let epoch = if claim.accept.contains(Fault::Failover) {
                None
            } else {
                let admitted = self.state.lock().member.admitted_epoch(self.clock.now());
                Some(match admitted {
                    Some(epoch) => epoch,
                    None => Box::pin(self.admission()).await?,
                })
            };
            match request().await? {
                Attempt::Held(grant) => {
                    if let Some(grant) = self.count(claim, grant, epoch) {
                        return Ok(Attempt::Held(grant));
                    }
                }
                Attempt::Busy(mut busy) => {
                    if let Some(notification) = busy.notification.take() {
                        let (roll_call, claim) = (self.clone(), claim.clone());
                        let counted = async move { roll_call.count(&claim, notification.await?, epoch) };
                        busy.notification = Some(Box::pin(counted));
                    }
                    return Ok(Attempt::Busy(busy));
                }
            }
        }
    }

    /// Sends a renewal, and remembers its result. If this client's entry has expired, it joins and renews again.
    ///
    /// # Errors
    ///
    /// Returns the error of `request`, and a transient error if the client is not admitted again.
    ///
    /// # Cancel safety
    ///
    /// Cancellation has the same effect as for `request`.
    pub async fn renew<F: Future<Output = Result<Renewal>>>(
        &self,
        claim: &Claim,
        request: impl Fn() -> F,
    ) -> Result<Renewal> {
        if claim.accept.contains(Fault::Failover) {
            let renewal = request().await?;
            match renewal {
                Renewal::Kept(lease) => self.state.lock().bypass(claim, lease.end(), self.clock.now()),
                _ => self.lost(claim),
            }
            return Ok(renewal);
        }
        loop {
            let epoch = self.state.lock().member.epoch();
            let renewal = request().await?;
            let Renewal::Kept(lease) = renewal else {
                self.lost(claim);
                return Ok(renewal);
            };
            if self.state.lock().member.renewed(claim, lease, epoch, self.clock.now()) {
                return Ok(renewal);
            }
            Box::pin(self.admission()).await?;
        }
    }

    /// Notes that the holder of a claim is about to be told of its loss, and may then work for one more grace.
    pub fn lost(&self, claim: &Claim) {
        self.state.lock().holds_of(claim).end_by(claim.owner, self.clock.now() + claim.grace);
    }

    /// Notes that a claim is being released, so that its holder has stopped.
    pub fn releasing(&self, claim: &Claim) {
        self.state.lock().holds_of(claim).remove(claim.owner);
    }

    /// Returns `true` if this client may be working under a lock.
    pub(super) fn holds_locks(&self) -> bool {
        let State { member, bypassing, .. } = &mut *self.state.lock();
        [&mut member.holds, bypassing].into_iter().any(|holds| {
            holds.forget_ended(self.clock.now());
            !holds.is_empty()
        })
    }

    /// Returns the grant unless the client has met another server or lost its admission since `epoch`, which is `None`
    /// for a claim that bypasses the roster.
    fn count(&self, claim: &Claim, grant: Grant, epoch: Option<u64>) -> Option<Grant> {
        let (mut state, now) = (self.state.lock(), self.clock.now());
        let Some(epoch) = epoch else {
            state.bypass(claim, grant.lease.end(), now);
            return Some(grant);
        };
        state.member.granted(claim, grant.lease, epoch, now).then_some(grant)
    }

    /// Waits until this client is admitted, unless a heartbeat fails or its sponsor is overdue. Returns the epoch.
    async fn admission(&self) -> Result<u64> {
        let mut has_beaten = self.has_beaten.notified();
        self.state.lock().member.enrol()?;
        self.beat_now.notify_one();
        loop {
            has_beaten.await;
            has_beaten = self.has_beaten.notified();
            let (mut state, now) = (self.state.lock(), self.clock.now());
            if let Some(epoch) = state.member.admitted_epoch(now) {
                return Ok(epoch);
            }
            if let Some(error) = &state.failure {
                return Err(error.clone());
            }
            if let Some((problem, left)) = state.sponsor_problem(now) {
                return Err(Error::new(ErrorKind::Unavailable, problem).in_quarantine(left));
            }
            if !state.member.is_enrolled() {
                // Another user of the same backend has closed it meanwhile.
                state.member.enrol()?;
                self.beat_now.notify_one();
            }
        }
    }
}

impl State {
    fn holds_of(&mut self, claim: &Claim) -> &mut Holds {
        if claim.accept.contains(Fault::Failover) { &mut self.bypassing } else { &mut self.member.holds }
    }

    fn bypass(&mut self, claim: &Claim, end: Moment, now: Moment) {
        self.bypassing.make_room(now);
        self.bypassing.insert(claim, end, 0);
    }

    /// Updates the amended hazards, and wakes the waiters if they have lost a reason to wait.
    fn amend(&mut self, now: Moment) {
        let count_open = |hazards: &Hazards| {
            hazards.iter().flat_map(|all| all.iter()).filter(|hazard| hazard.early_end().is_some()).count()
        };
        let all = |state: &Self| -> Hazards {
            let reported = state.reported.iter().flat_map(|all| all.iter());
            let all: Vec<_> =
                reported.map(|hazard| state.shortened(hazard, now)).chain(state.sponsor_wait(now)).collect();
            (!all.is_empty()).then(|| all.into())
        };
        if count_open(&all(self)) < count_open(&self.amended) {
            std::mem::take(&mut self.early_end).cancel();
        }
        self.amended = all(self);
    }

    fn shortened(&self, hazard: &Hazard, now: Moment) -> Hazard {
        let mut hazard = hazard.clone();
        // A client that accepts failovers is on no roster, but still relies on the quarantine after a restart.
        if let Effect::Quarantine(quarantine) = &mut hazard.effect
            && hazard.faults.contains(Fault::Failover)
            && !quarantine.may_repeat
        {
            if let Some(age) = self.member.uncleared_fault_age(now) {
                (quarantine.age, quarantine.known) = (age.max(quarantine.age_at(now)), now);
            }
            quarantine.early_end = self.member.call_open_since().map(|since| self.early_end_since(since));
        }
        hazard
    }

    /// Returns the reason for a wait that has taken too long for an acquire to include it, and the most that is left.
    fn sponsor_problem(&self, now: Moment) -> Option<(String, Duration)> {
        let (Host { name, .. }, _, until) = self.member.overdue_sponsor(now)?;
        let problem =
            format!("another client of {name} has stopped without closing, and must be given time to answer");
        Some((problem, until.saturating_since(now)))
    }

    fn sponsor_wait(&self, now: Moment) -> Option<Hazard> {
        let ((problem, _), (_, since, until)) =
            self.sponsor_problem(now).zip(self.member.overdue_sponsor(now))?;
        Some(Hazard::awaits_sponsor(problem, now..until, self.early_end_since(since)))
    }

    fn early_end_since(&self, since: Moment) -> EarlyEnd {
        EarlyEnd { since, signal: self.early_end.clone() }
    }

    /// Returns the age of the fault that the backend has reported, if there is one.
    fn reported_fault_age(&self, now: Moment) -> Option<Duration> {
        self.reported.iter().flat_map(|all| all.iter()).find_map(|hazard| match &hazard.effect {
            Effect::Quarantine(quarantine) => Some(quarantine.age_at(now)),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests;
