use std::{any::Any, error::Error, fmt, panic::Location};

use tokio::task::JoinError;

use crate::verdict::Verdict;

/// An error that a case did not expect, and the source location at which the case returned it.
pub(crate) struct Failure {
    text: String,
    at: &'static Location<'static>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Failed,
    Untested,
    Stalled,
}

impl Failure {
    /// Creates a failure with a custom message.
    #[track_caller]
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), at: Location::caller(), kind: Kind::Failed }
    }

    /// Creates the result of a case that can never reach a verdict on this backend or server.
    #[track_caller]
    pub(crate) fn untested(reason: &str) -> Self {
        Self { kind: Kind::Untested, ..Self::new(reason) }
    }

    /// Creates the result of a case that proves nothing this time, because the machine or the server has stalled.
    #[track_caller]
    pub(crate) fn stalled(reason: impl Into<String>) -> Self {
        Self { kind: Kind::Stalled, ..Self::new(reason) }
    }

    pub(crate) fn is_stall(&self) -> bool {
        self.kind == Kind::Stalled
    }

    pub(crate) fn into_verdict(self) -> Verdict {
        match self.kind {
            Kind::Failed => Verdict::Failed(format!("{self:?}")),
            Kind::Untested => Verdict::Untested(self.text),
            Kind::Stalled => Verdict::Stalled(self.text),
        }
    }

    /// Prefixes the message with where the case was.
    pub(crate) fn during(mut self, place: &str) -> Self {
        self.text = format!("{place}: {}", self.text);
        self
    }

    /// Appends the observed value to the message.
    pub(crate) fn but(mut self, found: &dyn fmt::Debug) -> Self {
        self.text = format!("{}, but saw {found:?}", self.text);
        self
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        let error: Box<dyn Error + Send + Sync> = error.into();
        let error: Box<dyn Error + Send + Sync> = match error.downcast::<JoinError>() {
            Ok(task) if task.is_panic() => return Self::new(message_of(&*(*task).into_panic())),
            Ok(task) => task,
            Err(error) => error,
        };
        let mut text = error.to_string();
        if error.is::<lock_core::Error>() {
            text.insert_str(0, "expected an answer, but saw an error: ");
        }
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        Self { text, at: Location::caller(), kind: Kind::Failed }
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (at {})", self.text, self.at)
    }
}

/// Returns the text of a panic or of a failed expectation.
pub(crate) fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("the case panicked")
}
