//! Support code for `#[polylock::locked]`. This module is not part of the public API.
//!
//! A locked function keeps its result while it waits for the release. Keeping a result that is not `Send` would make
//! the function's future not `Send`, so such a result is returned without waiting. Method resolution distinguishes the
//! two cases: the compiler picks the inherent method [`Returned::keep`] if the result is `Send`, and otherwise falls
//! back to the trait [`NotSend`].

use std::{convert::Infallible, marker::PhantomData};

pub use lock_core::__private::{release_after_work, release_or_warn, run_enclosed};

/// The value or the error that a function has returned.
#[derive(Debug)]
pub struct Returned<T>(pub T);

impl<T: Send> Returned<T> {
    /// Returns `Ok`, because a `Send` value can be kept across an `await`.
    pub fn keep(self) -> Result<Self, T> {
        Ok(self)
    }

    /// Returns the wrapped value.
    pub fn into_inner(self) -> T {
        self.0
    }
}

/// The fallback for results that are not known to be `Send`.
pub trait NotSend<T> {
    /// Returns the value as `Err`, which makes the locked function return it immediately.
    fn keep(self) -> Result<Never<T>, T>;
}

impl<T> NotSend<T> for Returned<T> {
    fn keep(self) -> Result<Never<T>, T> {
        Err(self.0)
    }
}

/// An uninhabited placeholder for `T`, which is `Send` even if `T` is not.
#[derive(Debug)]
pub struct Never<T>(Infallible, PhantomData<fn() -> T>);

impl<T> Never<T> {
    /// Lets the generated code type-check. This method can never be called.
    pub fn into_inner(self) -> T {
        match self.0 {}
    }
}
