use std::time::Duration;

use lock_core::{Error, ErrorKind};
use zookeeper_client::Error as DriverError;

/// The codes that a server can return for polylock's requests, but that the driver does not know.
const UNKNOWN_SESSION: i32 = -12;
const EPHEMERAL_ON_LOCAL_SESSION: i32 = -120;

/// Why an attempt to acquire a lock has failed.
pub(crate) enum AcquireError {
    Driver(DriverError),
    /// The node with this path is ahead in the queue and belongs to no session, so the servers will never delete it.
    NotEphemeral(String),
}

impl From<DriverError> for AcquireError {
    fn from(error: DriverError) -> Self {
        Self::Driver(error)
    }
}

/// Translates an error of the driver.
///
/// The driver returns `ConnectionLoss`, `Custom` or `Timeout` for a lost connection. After these, and after
/// every error that is not listed here, it is unknown whether the request had an effect.
pub(crate) fn from_driver(error: &DriverError) -> Error {
    let kind = match error {
        DriverError::NoAuth | DriverError::AuthFailed | DriverError::InvalidAcl => ErrorKind::Denied,
        DriverError::NoChildrenForEphemerals => ErrorKind::ForeignData,
        DriverError::Unimplemented => ErrorKind::Unsupported,
        DriverError::BadArguments(_) => ErrorKind::InvalidInput,
        _ => ErrorKind::Unavailable,
    };
    let text = match error {
        DriverError::NoAuth => {
            "ZooKeeper denied the request: the user needs all permissions on the nodes of the locks"
        }
        DriverError::NoChildrenForEphemerals => {
            "the ZooKeeper node of the lock is ephemeral, so polylock did not create it; use another path, because \
             another program is using this one"
        }
        DriverError::Unimplemented => "ZooKeeper is older than version 3.5, which polylock needs",
        DriverError::Timeout => "ZooKeeper did not answer before the lease of the claim ended",
        DriverError::ConnectionLoss => {
            "the connection to ZooKeeper was lost before the request was answered; if this keeps happening, read the \
             server's log, and check that the ensemble has a quorum"
        }
        DriverError::UnexpectedErrorCode(EPHEMERAL_ON_LOCAL_SESSION) => {
            "ZooKeeper has `localSessionsEnabled=true`, and refuses the ephemeral nodes that locks need; set \
             `localSessionsUpgradingEnabled=true` on every server"
        }
        DriverError::UnexpectedErrorCode(UNKNOWN_SESSION) => {
            "ZooKeeper does not know the session, which has probably expired"
        }
        DriverError::UnexpectedErrorCode(code) => {
            let text =
                format!("ZooKeeper returned the error code {code}; look for the cause in the server's log");
            return Error::new(kind, text);
        }
        other => return Error::new(kind, format!("ZooKeeper request failed: {other}")),
    };
    Error::new(kind, text)
}

/// Translates an error of the driver while it opens a session on these servers.
pub(crate) fn no_session(error: &DriverError, servers: &str, connect_timeout: Duration) -> Error {
    if !matches!(error, DriverError::Timeout | DriverError::NoHosts) {
        return from_driver(error);
    }
    let text = format!(
        "could not open a ZooKeeper session on {servers} within {connect_timeout:?} (the option `connect_timeout`)"
    );
    Error::new(ErrorKind::Unavailable, text)
}

/// Builds the user-facing error for [`AcquireError::NotEphemeral`].
pub(crate) fn not_ephemeral(path: &str) -> Error {
    let text = format!(
        "a ZooKeeper node in the queue is not ephemeral, so it would hold the lock for ever. It was probably copied from \
         another ensemble; once its holder there has stopped, run this in zkCli.sh: delete {path:?}"
    );
    Error::new(ErrorKind::ForeignData, text)
}

/// Reports a node whose data has a format that this version does not know.
pub(crate) fn unknown_format(path: &str) -> Error {
    let text = format!(
        "the ZooKeeper node {path:?} has an unknown format; if a newer polylock wrote it, upgrade this one"
    );
    Error::new(ErrorKind::ForeignData, text)
}

/// Returns `true` if the session has ended, so that the request needs a new session.
pub(crate) fn is_session_end(error: &DriverError) -> bool {
    matches!(error, DriverError::SessionExpired | DriverError::SessionMoved | DriverError::ClientClosed)
}

/// Returns `true` if the server rejected the request without acting on it.
pub(crate) fn is_refusal(error: &DriverError) -> bool {
    !matches!(from_driver(error).kind(), ErrorKind::Unavailable)
        || matches!(error, DriverError::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_permanent() {
        for (error, kind) in [
            (DriverError::NoAuth, ErrorKind::Denied),
            (DriverError::AuthFailed, ErrorKind::Denied),
            (DriverError::InvalidAcl, ErrorKind::Denied),
            (DriverError::NoChildrenForEphemerals, ErrorKind::ForeignData),
            (DriverError::Unimplemented, ErrorKind::Unsupported),
        ] {
            let translated = from_driver(&error);
            assert_eq!((translated.kind(), translated.is_transient()), (kind, false), "{error}");
            assert!(is_refusal(&error), "{error}");
        }
    }

    #[test]
    fn the_outcome_is_unknown_after_a_lost_connection() {
        for error in [
            DriverError::ConnectionLoss,
            DriverError::Timeout,
            DriverError::NoHosts,
            DriverError::SessionExpired,
            DriverError::SessionMoved,
            DriverError::Throttled,
            DriverError::UnexpectedErrorCode(-12),
            // Only one member may have local sessions, so the next connection can succeed.
            DriverError::UnexpectedErrorCode(-120),
            DriverError::UnexpectedErrorCode(-122),
        ] {
            assert!(from_driver(&error).is_transient(), "{error}");
            assert!(!is_refusal(&error), "{error}");
        }
    }
}
