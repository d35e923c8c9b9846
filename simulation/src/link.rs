use std::time::Duration;

use lock_core::ErrorKind;
use tokio::time::Instant;

use crate::chance::{one_in, one_of, up_to};

/// The network between a machine and the server. The link remembers its faults, so that the checks can tell whether
/// they excuse a client's failure.
#[derive(Debug)]
pub(crate) struct Link {
    lease: Duration,
    /// The longest round trip.
    pub(crate) latency: Duration,
    /// A *mishap*: a fault that affects only the next request.
    pub(crate) mishap: Option<Fate>,
    /// The outage that affects all requests, and the time at which it ends.
    outage: Option<(Outage, Instant)>,
    /// The end of the latest fault that no client can be expected to survive. This time may be in the future.
    troubled_until: Option<Instant>,
    /// The times of the last two mishaps, the earlier one first.
    mishaps: [Option<Instant>; 2],
    /// The latency at the last mishap.
    latency_at_mishap: Duration,
    /// When a request was last refused with the permanent error `Denied`.
    denied: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Outage {
    All(Fate),
    /// Half of the requests suffer a random fault.
    Lossy,
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Answered,
    /// The request has no effect, and the client gets an error.
    Refused(ErrorKind),
    Lost,
    /// The request takes effect, but the client gets no answer.
    AnswerLost,
    /// The request takes effect, but the client gets an error.
    ConnectionBroken,
    /// The request arrives twice, and the client gets the second answer.
    Repeated,
    /// The request arrives up to two leases late, usually after its caller has given up.
    Late,
}

/// The fate of one request, and its travel time in each direction.
pub(crate) struct Trip {
    pub(crate) fate: Fate,
    pub(crate) there: Duration,
    pub(crate) back: Duration,
}

/// The longest round trip of a link that is not slow.
pub(crate) const QUICK: Duration = Duration::from_millis(4);

impl Fate {
    pub(crate) fn random_fault() -> Self {
        one_of(&[
            Self::Refused(ErrorKind::Unavailable),
            Self::Refused(ErrorKind::Denied),
            Self::Lost,
            Self::AnswerLost,
            Self::ConnectionBroken,
            Self::Repeated,
            Self::Late,
        ])
    }
}

impl Link {
    pub(crate) fn new(lease: Duration) -> Self {
        Self {
            lease,
            latency: QUICK,
            mishap: None,
            outage: None,
            troubled_until: None,
            mishaps: [None; 2],
            latency_at_mishap: QUICK,
            denied: None,
        }
    }

    pub(crate) fn fail_until(&mut self, outage: Outage, end: Instant) {
        self.outage = Some((outage, end));
        self.trouble_until(end);
    }

    pub(crate) fn trouble_until(&mut self, end: Instant) {
        self.troubled_until = self.troubled_until.max(Some(end));
    }

    pub(crate) fn heal(&mut self) {
        (self.latency, self.mishap, self.outage) = (QUICK, None, None);
    }

    /// Returns `true` if the client has had a *fair chance* from two leases before `time` until now. That means that at
    /// most one request suffered a mishap, and the others were at worst slow.
    pub(crate) fn is_fair_since(&self, time: Instant) -> bool {
        let is_past = |trouble: Option<Instant>| trouble.is_none_or(|end| end + 2 * self.lease < time);
        is_past(self.troubled_until) && is_past(self.mishaps[0])
    }

    /// Like [`is_fair_since`](Self::is_fair_since), but also requires that no request was denied. Use this for
    /// operations that a `Denied` error ends without a retry.
    pub(crate) fn is_flawless_since(&self, time: Instant) -> bool {
        self.is_fair_since(time) && self.denied.is_none_or(|denied| denied < time)
    }

    /// Returns `true` if the last mishap happened no earlier than one lease before `time`, and while answers were
    /// slower than `latency`.
    pub(crate) fn had_a_slow_mishap_since(&self, time: Instant, latency: Duration) -> bool {
        self.latency_at_mishap > latency && self.mishaps[1].is_some_and(|at| at + self.lease >= time)
    }

    pub(crate) fn next_trip(&mut self) -> Trip {
        let now = Instant::now();
        let fate = match self.outage.filter(|(_, end)| now < *end) {
            Some((Outage::All(fate), _)) => fate,
            Some((Outage::Lossy, _)) if one_in(2) => Fate::random_fault(),
            _ => self
                .mishap
                .take()
                .inspect(|_| {
                    (self.mishaps, self.latency_at_mishap) = ([self.mishaps[1], Some(now)], self.latency)
                })
                .unwrap_or(Fate::Answered),
        };
        let round_trip = self.latency - up_to(self.latency / 4);
        let mut there = up_to(round_trip);
        let back = round_trip - there;
        if fate == Fate::Refused(ErrorKind::Denied) {
            self.denied = Some(now);
        }
        if fate == Fate::Late {
            there += up_to(2 * self.lease);
            // Count the whole delay as a fault, because on an ordered connection the claim's next requests wait behind
            // the late one.
            self.trouble_until(now + there);
        }
        Trip { fate, there, back }
    }
}
