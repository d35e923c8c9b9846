//! How long one round trip may take.

use std::time::Duration;

use crate::{
    Error, ErrorKind, Options,
    backend::{Moment, network::lookup::is_lookup_slow, support::round_trips::Retries},
};

#[derive(Clone, Copy)]
pub(super) enum Timeout {
    Renewal(Duration),
    /// The normal timeout, and the time until which the round trip may take twice as long.
    Request(Duration, Option<Moment>),
    /// Like `Request`, for a release or a record of a holder.
    Urgent(Duration, Option<Moment>),
}

impl Timeout {
    pub(super) fn end(self, now: Moment) -> Moment {
        match self {
            Self::Renewal(length) | Self::Request(length, None) | Self::Urgent(length, None) => now + length,
            Self::Request(length, Some(until)) | Self::Urgent(length, Some(until)) => {
                until.clamp(now + length, now + length * 2)
            }
        }
    }

    /// Returns how long the backend may pause in a round trip that times out at `end`.
    pub(super) fn retries(self, end: Option<Moment>) -> Retries {
        match self {
            Self::Request(..) => end.map_or(Retries::Unspecified, Retries::Until),
            Self::Renewal(_) | Self::Urgent(..) => Retries::Urgent,
        }
    }

    pub(super) fn error(self) -> Error {
        let hint = match self {
            _ if is_lookup_slow() => "this process is waiting for a slow DNS lookup",
            Self::Renewal(_) => "if it is only slow, raise `ttl`",
            Self::Request(..) | Self::Urgent(..) => "if it is only slow, raise `request_timeout`",
        };
        Error::new(ErrorKind::Timeout, format!("the server did not answer in time; {hint}"))
    }
}

/// Returns `true` if the retry after this error should get a doubled timeout.
///
/// A server that is a little slower than the default timeout would otherwise never succeed. Normal and doubled timeouts
/// alternate instead of growing, because backends detect dead connections through timeouts.
pub(super) fn should_double(error: &Error, was_doubled: bool, options: &Options) -> bool {
    error.kind() == ErrorKind::Timeout && !was_doubled && options.request_timeout.is_none()
}
