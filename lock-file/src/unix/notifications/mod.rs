//! Tells waiters that a lock may be free. Linux uses inotify, and on macOS waiters poll.

#[cfg_attr(all(target_os = "linux", not(polylock_portable)), path = "inotify.rs")]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), path = "polling.rs")]
mod this;

pub(crate) use self::this::{Subscription, Watcher};
