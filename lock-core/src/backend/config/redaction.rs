use std::{error::Error as _, io, iter};

use super::stray_password::{PASSWORD_ADVICE, has_login, password_start};
use crate::{Error, ErrorKind, Result};

/// Whether errors about a URL must hide their details, because its servers, path or options may contain a password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Redaction {
    /// Errors keep their details.
    #[default]
    None,
    /// The servers and the start of the path could also be the end of a password, as in `me:p@ss/word@host`.
    AmbiguousLogin,
    /// The URL seems to have a password in the wrong place, as in `host/app;password=secret`.
    StrayPassword,
}

impl Redaction {
    /// Hides the details of an error if necessary.
    ///
    /// # Errors
    ///
    /// Returns an error of the same kind if `result` is an error.
    pub fn apply<T>(self, result: Result<T>) -> Result<T> {
        result.map_err(|error| self.redact(error))
    }

    /// Cuts off a message where it begins to quote a stray password, as part of a key or a prefix.
    pub fn truncate(self, message: &mut String) {
        if self != Self::StrayPassword {
            return;
        }
        let login = message.find("//").filter(|_| has_login(message));
        if let Some(start) = password_start(message).into_iter().chain(login).min() {
            message.replace_range(start.., "***");
        }
    }

    /// Keeps only the kinds of the error and of its I/O error, and explains how to correct the URL.
    #[must_use]
    pub fn redact(self, error: Error) -> Error {
        let reason = match self {
            Self::None => return error,
            Self::AmbiguousLogin => {
                "has an @ after a /, so part of the password may have been read as the server; \
                write / as %2F in a password, and @ as %40 in a path"
                    .into()
            }
            Self::StrayPassword => format!("may have a password in the wrong place. {PASSWORD_ADVICE}"),
        };
        let problem =
            if error.kind() == ErrorKind::InvalidInput { "invalid URL" } else { "could not connect" };
        let redacted =
            Error::new(error.kind(), format!("{problem} (details are hidden, because the URL {reason})"));
        let kind = iter::successors(error.source(), |&cause| cause.source())
            .find_map(|cause| cause.downcast_ref::<io::Error>().map(io::Error::kind));
        match kind {
            Some(kind) => redacted.with_source(io::Error::from(kind)),
            None => redacted,
        }
    }
}
