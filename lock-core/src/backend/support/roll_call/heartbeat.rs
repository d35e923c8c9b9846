use std::{sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use super::{CallState, RollCall, Roster, pace::FAST_PERIOD};
use crate::{
    Error, ErrorKind, Result,
    backend::{Backoff, RecordNotification, RenewSignal, random_part},
};

/// Keeps a client on its server's [`Roster`]. Dropping it stops the heartbeats, and leaves the entry to expire.
#[derive(Debug)]
pub struct Heartbeat {
    sender: Arc<Sender>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Sender {
    roll_call: Arc<RollCall>,
    roster: Box<dyn Roster>,
    /// A mutex that is held for each heartbeat, so that none overtakes a departure.
    sending: tokio::sync::Mutex<()>,
    /// Tells the task to take over after [`Heartbeat::join`].
    joined: Notify,
}

/// When to send the next heartbeat.
#[derive(Default)]
struct Next {
    is_due: bool,
    sponsor_request: Option<RecordNotification>,
}

struct NotifyOnDrop<'a>(&'a Notify);

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Heartbeat {
    /// Starts a task on `runtime`, which sends heartbeats from the time that the client joins or wants a lock.
    #[must_use]
    pub fn start(roll_call: Arc<RollCall>, roster: impl Roster, runtime: &Handle) -> Self {
        let renew_signal = roll_call.renew_notifier.signal();
        let (sending, joined) = Default::default();
        let sender = Arc::new(Sender { roll_call, roster: Box::new(roster), sending, joined });
        let task = AbortOnDropHandle::new(runtime.spawn(sender.clone().run(renew_signal)));
        Self { sender, _task: task }
    }

    /// Joins the roster from the caller's task, and waits for a sponsor. After an error, the first acquire tries again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the client goes on joining in the background.
    pub async fn join(&self) {
        let (roll_call, mut delays) = (&self.sender.roll_call, fast_delays());
        let _task_takes_over = NotifyOnDrop(&self.sender.joined);
        // Keep the task waiting, so that it sends no heartbeats besides these.
        let _sending = self.sender.sending.lock().await;
        if roll_call.state.lock().member.enrol().is_err() {
            return;
        }
        while self.sender.beat().await.is_ok()
            && roll_call.state.lock().member.admitted_epoch(roll_call.clock.now()).is_none()
        {
            roll_call.clock.sleep_until(roll_call.clock.now() + delays.delay()).await;
        }
    }

    /// Finds out without joining whether a call has ended the quarantine, for a client that only reports on the server.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn look(&self) {
        let Sender { roll_call, roster, .. } = &*self.sender;
        let server = {
            let state = roll_call.state.lock();
            state.reported_fault_age(roll_call.clock.now()).and_then(|_| state.member.server_with_call())
        };
        let Some(server) = server else { return };
        let call = roster.look(&server).await.unwrap_or(CallState::Void);
        let (mut state, now) = (roll_call.state.lock(), roll_call.clock.now());
        state.member.overhear(&server, call, now);
        state.amend(now);
    }

    /// Removes the client's entry and its promise, unless it may still be working under a lock. A later acquire joins
    /// again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry may be left to expire.
    pub async fn leave(&self) {
        let Sender { roll_call, roster, sending, .. } = &*self.sender;
        let _sending = sending.lock().await;
        if !roll_call.state.lock().member.may_have_entry() {
            return;
        }
        let left = async {
            roster.connect().await?;
            // The client has to see a new server's roster before it can answer the call.
            if roll_call.state.lock().member.has_just_arrived() {
                self.sender.beat().await?;
            }
            let departure = {
                let (mut state, now) = (roll_call.state.lock(), roll_call.clock.now());
                let fault_age = state.reported_fault_age(now);
                state.member.departure(fault_age, now)
            };
            match departure {
                Some(departure) => roster.attend(&departure).await.map(drop),
                None => Ok(()),
            }
        };
        if let Err(error) = left.await {
            debug!(%error, "could not leave the roster; the entry will expire");
        }
    }
}

impl Sender {
    async fn run(self: Arc<Self>, mut renew_signal: RenewSignal) {
        let (roll_call, clock) = (&self.roll_call, &self.roll_call.clock);
        let (mut delays, mut retries) = (fast_delays(), retry_delays());
        let mut sponsor_request: Option<RecordNotification> = None;
        loop {
            let (delay, has_failed) = {
                let (state, now) = (roll_call.state.lock(), clock.now());
                let has_failed = state.failure.is_some();
                let delay = match &state.member {
                    member if !member.is_enrolled() => None,
                    member if has_failed => Some(retries.delay().min(member.longest_retry_delay(now))),
                    member if member.polls_fast(now) => Some(delays.delay()),
                    member => {
                        delays.reset();
                        Some(member.period().mul_f64(1.0 - random_part() / 10.0))
                    }
                };
                (delay, has_failed)
            };
            tokio::select! {
                biased;
                () = roll_call.beat_now.notified() => {}
                // A failed attempt ends its own connection, which must not cut the delay short.
                () = renew_signal.notified(), if !has_failed => {}
                Some(()) = OptionFuture::from(sponsor_request.as_mut()) => sponsor_request = None,
                () = self.joined.notified() => continue,
                Some(()) = OptionFuture::from(delay.map(|delay| clock.sleep_until(clock.now() + delay))) => {}
            }
            let _sending = self.sending.lock().await;
            while let Ok(next) = self.beat().await {
                retries.reset();
                sponsor_request = next.sponsor_request;
                if !next.is_due {
                    break;
                }
            }
        }
    }

    /// Sends one heartbeat, and tells those who wait for an admission. The caller must hold `sending`.
    async fn beat(&self) -> Result<Next> {
        let (roll_call, clock) = (&self.roll_call, &self.roll_call.clock);
        let was_overdue = roll_call.state.lock().is_sponsor_overdue;
        let result = tokio::select! {
            biased;
            result = self.attend() => result,
            () = clock.sleep_until(clock.now() + roll_call.pace.timeout) => {
                Err(Error::new(ErrorKind::Timeout, "the server did not answer a heartbeat in time"))
            }
        };
        let sponsor_wait = {
            let (mut state, now) = (roll_call.state.lock(), clock.now());
            state.failure = result.as_ref().err().cloned();
            state.amend(now);
            let wait = state.sponsor_problem(now);
            state.is_sponsor_overdue = wait.is_some();
            wait.filter(|_| !was_overdue)
        };
        roll_call.has_beaten.notify_waiters();
        if let Some((problem, left)) = sponsor_wait {
            warn!(target: "polylock::url", "{problem}; waiting for up to {}s", left.as_secs() + 1);
        }
        result.inspect_err(|error| debug!(%error, "could not send a heartbeat"))
    }

    async fn attend(&self) -> Result<Next> {
        let (roll_call, clock) = (&self.roll_call, &self.roll_call.clock);
        if !roll_call.state.lock().member.is_enrolled() {
            return Ok(Next::default());
        }
        self.roster.connect().await?;
        let sent = clock.now();
        let attendance = {
            let mut state = roll_call.state.lock();
            let fault_age = state.reported_fault_age(sent);
            state.member.attendance(fault_age, sent)
        };
        let Some(attendance) = attendance else { return Ok(Next::default()) };
        let reply = match self.roster.attend(&attendance).await {
            Err(error) if !error.is_worth_retrying() => return self.refused(error),
            reply => reply?,
        };
        if roll_call.state.lock().member.needs_confirmation(&reply, clock.now()) {
            self.roster.confirm().await?;
        }
        let is_due = roll_call.state.lock().member.learn(&attendance, &reply, sent, clock.now());
        Ok(Next { is_due, sponsor_request: reply.sponsor_request })
    }

    fn refused(&self, error: Error) -> Result<Next> {
        let mut state = self.roll_call.state.lock();
        let is_news = !state.member.is_refused() && state.member.has_replicas();
        if !state.member.do_without_roster() {
            return Err(error);
        }
        drop(state);
        if is_news {
            warn!(
                target: "polylock::url",
                "this user may not join the roster, so after a failover other users do not wait for its locks: {error}"
            );
        }
        Ok(Next::default())
    }
}

fn fast_delays() -> Backoff {
    Backoff::new(Duration::from_millis(1), FAST_PERIOD)
}

fn retry_delays() -> Backoff {
    Backoff::new(Duration::from_millis(10), Duration::MAX)
}
