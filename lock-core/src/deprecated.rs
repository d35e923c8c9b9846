//! The item names that earlier releases used. They remain so that existing programs still compile.
//!
//! `#[deprecated]` has no effect on `pub use`, so a name is a type alias or a constant where that works. Traits have no
//! aliases, and variants cannot be imported through one (`use Fault::*`), so traits and enums are re-exported.
#![allow(deprecated, reason = "the old names refer to each other")]
#![allow(non_upper_case_globals, reason = "constants stand in for variants")]

use std::time::Duration;

use crate::{Ended, Error, ErrorKind, Guard, Loss, Options, backend, guarantees, statistics};
pub use crate::{
    backend::{Attempt, Backend, Clock, Password, Renewal},
    guarantees::{Fairness, Fault, Promise, Scope, Takeover, Wakeup},
};

#[deprecated = "use `backend::Address`"]
pub type Address = backend::Address;
#[deprecated = "use `backend::Authority`"]
pub type Authority = backend::Authority;
#[deprecated = "use `backend::Busy`"]
pub type Busy = backend::Busy;
#[deprecated = "use `backend::Claim`"]
pub type Claim = backend::Claim;
#[deprecated = "use `backend::Connecting`"]
pub type Connecting = backend::Connecting;
#[deprecated = "use `backend::RenewNotifier`"]
pub type Doubt = backend::RenewNotifier;
#[deprecated = "use `backend::Driver`"]
pub type Driver = backend::Driver;
#[deprecated = "use `guarantees::Faults`"]
pub type Faults = guarantees::Faults;
#[deprecated = "use `backend::Grant`"]
pub type Grant = backend::Grant;
#[deprecated = "use `guarantees::Guarantees`"]
pub type Guarantees = guarantees::Guarantees;
#[deprecated = "use `statistics::Handover`"]
pub type Handover = statistics::Handover;
#[deprecated = "use `backend::Lease`"]
pub type Lease = backend::Lease;
#[deprecated = "use `backend::Moment`"]
pub type Moment = backend::Moment;
#[deprecated = "use `backend::Owner`"]
pub type Owner = backend::Owner;
#[deprecated = "use `backend::PausedClock`"]
pub type PausedClock = backend::PausedClock;
#[deprecated = "use `Ended`; `Release::AlreadyLost` is `Ended::Lost`"]
pub type Release = Ended;
#[deprecated = "use `backend::Release`"]
pub type Released = backend::Release;
#[deprecated = "use `backend::RenewSignal`"]
pub type Signal = backend::RenewSignal;
#[deprecated = "use `backend::Sleep`"]
pub type Sleep = backend::Sleep;
#[deprecated = "use `statistics::Statistics`"]
pub type Statistics = statistics::Statistics;
#[deprecated = "use `backend::SystemClock`"]
pub type SystemClock = backend::SystemClock;
#[deprecated = "use `backend::Url`"]
pub type Url = backend::Url;
#[deprecated = "use `backend::Notification`"]
pub type Wake = backend::Notification;

pub mod wrap {
    #[deprecated = "use `statistics::RequestStatistics`"]
    pub type VerbStatistics = crate::statistics::RequestStatistics;
}

impl Error {
    #[doc(hidden)]
    #[deprecated = "match on `kind()`: `Denied`, `ForeignData`, `InvalidInput` or `Unsupported`"]
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        use ErrorKind::{Denied, ForeignData, InvalidInput, Unsupported};
        matches!(self.kind(), Denied | ForeignData | InvalidInput | Unsupported)
    }
}

impl ErrorKind {
    #[doc(hidden)]
    #[deprecated = "use `ErrorKind::ForeignData`"]
    pub const Foreign: Self = Self::ForeignData;

    #[doc(hidden)]
    #[deprecated = "use `ErrorKind::NotGuaranteed`"]
    pub const Unmet: Self = Self::NotGuaranteed;
}

impl Fairness {
    #[doc(hidden)]
    #[deprecated = "use `Fairness::Fifo`"]
    pub const FifoByClaim: Self = Self::Fifo;
}

impl Guard {
    #[doc(hidden)]
    #[deprecated = "use `Guard::ended`"]
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + 'static {
        let ended = self.ended();
        async move {
            match ended.await {
                Ended::Lost(loss) => loss,
                Ended::Released => Loss::Released,
            }
        }
    }
}

impl Options {
    #[doc(hidden)]
    #[deprecated = "use `Options::with_request_timeout`"]
    #[must_use]
    pub fn with_verb_limit(self, verb_limit: Duration) -> Self {
        self.with_request_timeout(verb_limit)
    }

    #[doc(hidden)]
    #[deprecated = "use `Options::with_max_waiters`"]
    #[must_use]
    pub fn with_waiters(self, waiters: usize) -> Self {
        self.with_max_waiters(waiters)
    }
}

impl Promise {
    #[doc(hidden)]
    #[deprecated = "use `Promise::ImmediateTakeover`"]
    pub const TakeoverAtOnce: Self = Self::ImmediateTakeover;
}

impl Takeover {
    #[doc(hidden)]
    #[deprecated = "use `Takeover::Immediate`"]
    pub const AtOnce: Self = Self::Immediate;
}

impl backend::Grant {
    #[doc(hidden)]
    #[deprecated = "use `Grant::with_renew_signal`"]
    #[must_use]
    pub fn with_doubt(self, doubt: Signal) -> Self {
        self.with_renew_signal(doubt)
    }
}

impl backend::Release {
    #[doc(hidden)]
    #[deprecated = "use `backend::Release::Removed`"]
    pub const Released: Self = Self::Removed;
}

impl backend::RenewNotifier {
    #[doc(hidden)]
    #[deprecated = "use `RenewNotifier::notify`"]
    pub fn raise(&self) {
        self.notify();
    }
}

impl backend::RenewSignal {
    #[doc(hidden)]
    #[deprecated = "use `RenewSignal::notified`"]
    pub async fn raised(&mut self) {
        self.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_present_name_of_an_option_wins_over_its_old_name() {
        for url in ["memory:?waiters=1&max_waiters=2", "memory:?max_waiters=2&waiters=1"] {
            let mut url = Url::parse(url).unwrap();
            assert_eq!(url.take_core_options(Options::default()).unwrap().max_waiters, 2);
            url.deny_unknown_options(&[]).unwrap();
        }
    }

    #[test]
    fn an_error_names_the_option_as_it_was_written() {
        let error = Options::default().set("verb_limit", "soon").unwrap_err().to_string();
        assert!(error.starts_with("invalid `verb_limit`"), "{error}");
    }
}
