//! Converts expected ZooKeeper errors to ordinary results.

use zookeeper_client::Error;

/// Treats a missing directory as empty.
pub(crate) fn empty_if_missing(children: Result<Vec<String>, Error>) -> Result<Vec<String>, Error> {
    none_if_missing(children).map(Option::unwrap_or_default)
}

/// Converts the error for a missing node to `None`.
pub(super) fn none_if_missing<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(Error::NoNode) => Ok(None),
        other => other.map(Some),
    }
}

/// Treats a creation as successful if the node already exists.
pub(super) fn allow_existing<T>(created: Result<T, Error>) -> Result<(), Error> {
    match created {
        Ok(_) | Err(Error::NodeExists) => Ok(()),
        Err(error) => Err(error),
    }
}
