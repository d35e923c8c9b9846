//! Support code for `#[polylock::locked]`. This module is not part of the public API.
//!
//! A function keeps its result while it waits for the release. A result that is not `Send` would make the function's
//! future not `Send`, so such a result is returned without waiting. The compiler chooses: it prefers the inherent
//! method [`Returned::keep`] to that of [`NotSend`], if its bound holds.

use std::{convert::Infallible, marker::PhantomData};

/// The value or the error that a function has returned.
#[derive(Debug)]
pub struct Returned<T>(pub T);

impl<T: Send> Returned<T> {
    /// Always `Ok`: it can be kept across an `await`.
    pub fn keep(self) -> Result<Self, T> {
        Ok(self)
    }

    /// What was kept.
    pub fn into_inner(self) -> T {
        self.0
    }
}

/// For all other results.
pub trait NotSend<T> {
    /// Always `Err`: it must be returned now.
    fn keep(self) -> Result<Never<T>, T>;
}

impl<T> NotSend<T> for Returned<T> {
    fn keep(self) -> Result<Never<T>, T> {
        Err(self.0)
    }
}

/// Stands for a `T` that is never kept, and is `Send`.
#[derive(Debug)]
pub struct Never<T>(Infallible, PhantomData<fn() -> T>);

impl<T> Never<T> {
    /// Cannot be called.
    pub fn into_inner(self) -> T {
        match self.0 {}
    }
}
