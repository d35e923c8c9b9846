use std::{fmt, future::Future, pin::Pin, time::Duration};

use crate::{
    FencingToken,
    backend::{Lease, RenewSignal},
};

/// The answer to [`Backend::acquire`](crate::backend::Backend::acquire).
#[derive(Debug)]
#[non_exhaustive]
pub enum Attempt {
    /// The claim holds the lock.
    Held(Grant),
    /// Another claim holds the lock, or held it at some point during the request.
    Busy(Busy),
}

/// The server's confirmation that a claim holds the lock.
#[derive(Debug)]
#[non_exhaustive]
pub struct Grant {
    /// The fencing token, which is larger than that of every earlier grant of this lock.
    pub token: FencingToken,
    /// How long the server keeps the lock for this claim.
    pub lease: Lease,
    /// A signal that the backend sends when the lease may have ended early, for example because a session was lost.
    /// polylock then renews the lock immediately.
    pub renew_signal: Option<RenewSignal>,
}

impl Grant {
    /// Creates a grant without a [`RenewSignal`].
    #[must_use]
    pub const fn new(token: FencingToken, lease: Lease) -> Self {
        Self { token, lease, renew_signal: None }
    }

    /// Adds a signal that triggers an immediate renewal.
    #[must_use]
    pub fn with_renew_signal(mut self, signal: RenewSignal) -> Self {
        self.renew_signal = Some(signal);
        self
    }
}

/// The server's answer that a lock is busy, with advice on when to retry.
#[non_exhaustive]
pub struct Busy {
    /// A future that resolves when the lock may be free. If this is `None`, polylock polls with backoff.
    pub notification: Option<Notification>,
    /// The longest time to wait before retrying. This is the rest of the holder's lease, or less if the claim would
    /// lose its place in the queue by then.
    pub retry_within: Duration,
}

impl Busy {
    /// Creates the answer for a busy lock. You must subscribe to the notification before you send the request.
    #[must_use]
    pub fn new(notification: Option<Notification>, retry_within: Duration) -> Self {
        Self { notification, retry_within }
    }
}

impl fmt::Debug for Busy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Busy")
            .field("notification", &self.notification.is_some())
            .field("retry_within", &self.retry_within)
            .finish()
    }
}

/// A future that resolves when the lock may be free. Its output is the grant if the server handed the lock to this
/// claim, and `None` otherwise.
///
/// Dropping it does no I/O.
pub type Notification = Pin<Box<dyn Future<Output = Option<Grant>> + Send>>;

/// A future that resolves when a record may have changed, or when the record's writer may have lost the lock.
///
/// Dropping it does no I/O.
pub type RecordNotification = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The answer to [`Backend::renew`](crate::backend::Backend::renew).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Renewal {
    /// The claim still holds the lock, with this lease.
    Kept(Lease),
    /// The claim still holds the lock, but somebody has [evicted](crate::backend::Backend::evict) it. polylock ends
    /// the guard, and releases the lock when the guard is dropped.
    Evicted,
    /// The claim does not hold the lock. This is final.
    Lost,
}

/// The answer to [`Backend::release`](crate::backend::Backend::release).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Release {
    /// The server removed the claim, which was either holding the lock or waiting for it.
    Removed,
    /// There was no such claim.
    Absent,
}
