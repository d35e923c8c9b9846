use hyper::header::HeaderValue;
use jiff::Timestamp;
use lock_core::{Error, Result};

/// The token or client certificate with which the user authenticates.
#[derive(Clone, Default)]
pub(super) struct Credential {
    /// The value of the header `Authorization`.
    pub(super) token: Option<HeaderValue>,
    pub(super) identity: Option<Identity>,
    pub(super) expires: Option<Timestamp>,
}

impl Credential {
    pub(super) fn is_set(&self) -> bool {
        self.token.is_some() || self.identity.is_some()
    }
}

/// A client certificate and its key, in PEM format.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) chain: Vec<u8>,
    pub(super) key: Vec<u8>,
}

/// Builds the `Authorization` header for a token, trimming any white space. `what` names the token in the error.
pub(super) fn bearer(token: &str, what: &str) -> Result<HeaderValue> {
    let mut header = HeaderValue::try_from(format!("Bearer {}", token.trim()))
        .map_err(|_| Error::invalid_input(format!("{what} has a line break or a control character")))?;
    header.set_sensitive(true);
    Ok(header)
}
