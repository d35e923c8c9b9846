//! Reads what the API server, or a proxy in front of it, has answered.

use std::{
    error::Error as StdError,
    time::{Duration, SystemTime},
};

use hyper::{
    Response, StatusCode,
    header::{DATE, RETRY_AFTER},
};
use jiff::fmt::rfc2822::DateTimeParser;
use kube::client::{AuthError, Body};
use lock_core::{Error, ErrorKind, Result};
use serde_json::Value;

use crate::client::causes;

/// The longest `Retry-After` that is obeyed.
const MAX_DELAY_SECONDS: u64 = 600;

/// A complete answer of the server.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// The server's time.
    pub(crate) date: Option<SystemTime>,
    /// How long to wait before the request is repeated, if the server has throttled it.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) body: Vec<u8>,
    /// Whether this refusal certainly comes from the user's role, and not from a server that has just started.
    pub(crate) is_final: bool,
}

impl Answer {
    pub(crate) async fn read(response: Response<Body>) -> Result<Self> {
        let (head, body) = response.into_parts();
        let date = head.headers.get(DATE).and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        let seconds = head.headers.get(RETRY_AFTER).and_then(|seconds| seconds.to_str().ok()?.parse().ok());
        let retry_after = seconds.filter(|_| head.status == StatusCode::TOO_MANY_REQUESTS);
        let body = body.collect_bytes().await.map_err(unanswered)?.into();
        Ok(Self {
            status: head.status,
            date: date.and_then(|date| date.try_into().ok()),
            retry_after: retry_after
                .map(|seconds: u64| Duration::from_secs(seconds.clamp(1, MAX_DELAY_SECONDS))),
            body,
            is_final: false,
        })
    }

    /// Returns `true` if the API server says that an object of this kind does not exist. A proxy's 404 does not count.
    pub(crate) fn lacks(&self, kind: &str) -> bool {
        self.status == StatusCode::NOT_FOUND && self.details()["details"]["kind"] == kind
    }

    /// Returns `true` if the server says that the user lacks a permission on Leases.
    pub(crate) fn lacks_permission(&self) -> bool {
        self.status == StatusCode::FORBIDDEN && self.message().contains("resource \"leases\"")
    }

    /// Returns `true` if the server cannot serve requests now. A 404 without a `Status` object counts, because it comes
    /// from a proxy that has lost its route.
    pub(crate) fn is_outage(&self) -> bool {
        match self.status.as_u16() {
            404 => self.details()["kind"] != "Status",
            status => matches!(status, 408 | 429 | 500..),
        }
    }

    /// Returns the reason that the server gives for a refusal.
    pub(crate) fn message(&self) -> String {
        self.details()["message"].as_str().map_or_else(|| self.status.to_string(), str::to_owned)
    }

    /// Parses the `Status` object in the body of a refusal.
    fn details(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Converts the error of a request that got no complete answer.
pub(crate) fn unanswered(error: kube::Error) -> Error {
    // Do not pass on `kube`'s error for a failed refresh. It quotes the plugin's arguments, environment and output,
    // which may be secret.
    if let Some(error) = causes(&error).find_map(<dyn StdError>::downcast_ref::<AuthError>) {
        return Error::new(ErrorKind::Unavailable, crate::client::login_failure(error));
    }
    let own = causes(&error).find_map(<dyn StdError>::downcast_ref::<Error>).cloned();
    own.unwrap_or_else(|| {
        Error::new(ErrorKind::Unavailable, "Kubernetes has not answered").with_source(error)
    })
}
