use std::{collections::HashMap, time::Duration};

use lock_core::backend::Mutex;

use lock_core::Name;
use tokio::sync::{
    Notify, mpsc,
    oneshot::{self, error::TryRecvError},
    watch,
};

use super::{Direction, Requests, Tapped};

/// The state that a case shares with its link.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) state: watch::Sender<State>,
    pub(super) requests: watch::Sender<Requests>,
    /// For each lock, a receiver that completes when its last request has passed. This keeps requests in
    /// order without TCP.
    ///
    /// Requests for different locks do not wait for each other: a backend may answer thousands of them at
    /// once.
    last: Mutex<HashMap<Name, oneshot::Receiver<()>>>,
    /// Makes the existing connections of a proxy go silent for ever.
    pub(super) forget: Notify,
    /// A channel that receives a copy of each request that the client sends to the proxy.
    pub(super) tap: Mutex<Option<mpsc::UnboundedSender<Tapped>>>,
}

/// A request's place in the queue of requests for one lock. Dropping the place lets the next request pass.
#[derive(Debug)]
pub(super) struct Place {
    before: Option<oneshot::Receiver<()>>,
    _passed: oneshot::Sender<()>,
}

impl Place {
    /// Waits until all earlier requests for the lock have passed or were lost.
    pub(super) async fn turn(&mut self) {
        if let Some(before) = self.before.take() {
            // The sender never sends; it signals by being dropped.
            let _ = before.await;
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) to_server: Flow,
    pub(super) to_client: Flow,
    /// The time that data takes in each direction without any fault.
    pub(super) one_way: Duration,
    pub(super) refusing: bool,
    pub(super) cuts: u64,
    /// How often the link has healed.
    pub(super) heals: u64,
    /// How long after healing the old connections deliver their held data.
    pub(super) late: Duration,
    /// Whether the link must drop the reply to the next request.
    pub(super) lose_reply: bool,
    /// Whether the request that `lose_reply` waited for has been forwarded, so that the link must drop the server's
    /// next data.
    pub(super) losing: bool,
    pub(super) cut_after: Option<u64>,
    pub(super) hold_from: Option<&'static str>,
    /// How many more requests get their replies.
    pub(super) answered: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flow {
    pub(super) held: bool,
    pub(super) delay: Duration,
}

impl State {
    pub(super) fn flow(&self, way: Direction) -> Flow {
        if way == Direction::ToServer { self.to_server } else { self.to_client }
    }

    /// Returns how long data takes in this direction.
    pub(super) fn delay(&self, way: Direction) -> Duration {
        self.one_way + self.flow(way).delay
    }

    pub(super) fn flows(&mut self, way: Direction, mut change: impl FnMut(&mut Flow)) {
        if way != Direction::ToClient {
            change(&mut self.to_server);
        }
        if way != Direction::ToServer {
            change(&mut self.to_client);
        }
    }

    pub(super) fn cut(&mut self) {
        self.cuts += 1;
        (self.lose_reply, self.losing, self.cut_after) = (false, false, None);
    }

    pub(super) fn heal(&mut self) {
        *self = Self { one_way: self.one_way, cuts: self.cuts, heals: self.heals + 1, ..Self::default() };
    }

    /// Returns `true` if no fault is active or scheduled.
    pub(super) fn is_clear(&self) -> bool {
        let flow = |flow: Flow| !flow.held && flow.delay.is_zero();
        let idle = !self.lose_reply && !self.losing && self.cut_after.is_none() && self.hold_from.is_none();
        flow(self.to_server) && flow(self.to_client) && !self.refusing && idle && self.answered.is_none()
    }
}

impl Default for Shared {
    fn default() -> Self {
        let (state, requests) =
            (watch::Sender::new(State::default()), watch::Sender::new(Requests::default()));
        Self { state, requests, last: Mutex::default(), forget: Notify::new(), tap: Mutex::default() }
    }
}

impl Shared {
    /// Queues a new request behind the earlier requests for this lock.
    pub(super) fn place(&self, name: &Name) -> Place {
        let (passed, last) = oneshot::channel();
        let before = self.last.lock().insert(name.clone(), last);
        Place { before, _passed: passed }
    }

    /// Returns `true` if every queued request for this lock has passed or was lost.
    pub(super) fn all_passed(&self, name: &Name) -> bool {
        let mut all = self.last.lock();
        let passed = all.get_mut(name).is_none_or(|last| last.try_recv() == Err(TryRecvError::Closed));
        if passed {
            // Remove the receiver, because it has completed and would panic if the next request awaited it.
            all.remove(name);
        }
        passed
    }

    /// Sends a copy of a request to the case, if the case has called `Link::tap`.
    pub(super) fn copy_to_tap(&self, request: &[u8]) {
        if let Some(tap) = &*self.tap.lock() {
            // The case may already have dropped the receiver.
            let _ = tap.send(Tapped { bytes: request.into(), replies: self.requests.borrow().replies });
        }
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(change);
    }

    /// Waits while traffic in this direction is held back.
    pub(super) async fn open(&self, way: Direction) {
        let _ = self.state.subscribe().wait_for(|state| !state.flow(way).held).await;
    }

    pub(super) async fn cut_more_than(&self, cuts: u64) {
        let _ = self.state.subscribe().wait_for(|state| state.cuts > cuts).await;
    }

    /// Starts to hold back traffic if a fault is scheduled for this request. Call this before forwarding the request.
    pub(super) fn before_request(&self, word: &str) {
        self.state.send_if_modified(|state| {
            let held = state.hold_from == Some(word);
            if held {
                state.hold_from = None;
                state.to_server.held = true;
            }
            let is_unanswered = state.answered == Some(0);
            state.to_client.held |= is_unanswered;
            state.answered = state.answered.and_then(|left| left.checked_sub(1));
            held || is_unanswered
        });
    }

    /// Advances the faults that wait for a request. Call this after forwarding the request.
    pub(super) fn after_request(&self) {
        self.state.send_if_modified(|state| {
            if state.lose_reply {
                (state.lose_reply, state.losing) = (false, true);
            }
            let Some(left) = state.cut_after else { return false };
            state.cut_after = Some(left.saturating_sub(1));
            if left <= 1 {
                state.cut();
            }
            left <= 1
        });
    }

    /// Cuts the link if the next reply is meant to be lost. Call this before forwarding a reply.
    pub(super) fn before_reply(&self) {
        self.state.send_if_modified(|state| {
            let losing = state.losing;
            if losing {
                state.cut();
            }
            losing
        });
    }
}
