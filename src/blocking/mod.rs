//! Locks for programs without async code.
//!
//! ```
//! # fn main() -> polylock::Result<()> {
//! let locks = polylock::blocking::connect("memory:")?;
//! let guard = locks.lock("orders/42")?.acquire()?;
//! println!("charging with fencing token {}", guard.fencing_token());
//! guard.release()?;
//! # Ok(())
//! # }
//! ```
//!
//! The types and methods mirror the async API. Methods that run a future under a lock, such as
//! [`Guard::run`](crate::Guard::run), have no blocking form, because blocking code cannot be stopped from outside.
//!
//! # Panics
//!
//! These functions panic inside async code, where they would block other tasks. Use [`crate::connect`] there.

mod any_lock;
mod election;
mod guard;
mod held;
mod job;
mod lock;
mod lock_set;
mod locks;
mod scope;

pub use self::{
    any_lock::AnyLock,
    election::{Election, Leadership, Observer},
    guard::{Guard, GuardExt},
    job::{Job, Once},
    lock::Lock,
    lock_set::{GuardSet, LockSet},
    locks::Locks,
    scope::LockScope,
};
use crate::{Options, Result};

/// Connects to a server by URL. See [`crate::connect`].
///
/// # Errors
///
/// Returns the same errors as [`crate::connect`].
pub fn connect(url: &str) -> Result<Locks> {
    connect_with(url, Options::default())
}

/// Connects to a server by URL, using your own default [`Options`]. See [`crate::connect_with`].
///
/// # Errors
///
/// Returns the same errors as [`crate::connect_with`].
pub fn connect_with(url: &str, options: Options) -> Result<Locks> {
    Locks::open(crate::connect_with(url, options))
}

/// Returns locks that connect at their first request. See [`crate::connect_lazy`].
///
/// # Errors
///
/// Returns the same errors as [`crate::connect_lazy`].
pub fn connect_lazy(url: &str) -> Result<Locks> {
    connect_lazy_with(url, Options::default())
}

/// Like [`connect_lazy`], but with your own default options. See [`crate::connect_lazy_with`].
///
/// # Errors
///
/// Returns the same errors as [`crate::connect_lazy_with`].
pub fn connect_lazy_with(url: &str, options: Options) -> Result<Locks> {
    Locks::open(async { crate::connect_lazy_with(url, options) })
}
