use std::{error::Error, fmt};

/// An error that prevented a measurement, with a one-line message.
#[derive(Clone, Debug)]
pub struct Failure(String);

/// The result type of this crate.
pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

impl Failure {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the message. Pass it through [`Target::redact`](crate::target::Target::redact) to remove secrets.
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

/// Returns `true` if a server has refused a request for lack of a permission. The errors of child processes and of
/// libraries in other languages arrive only as text.
pub(crate) fn is_denial(text: &str) -> bool {
    const WORDINGS: [&str; 8] = [
        // Redis
        "no permissions to",
        "the user executing the script can't",
        "acl failure in script",
        // etcd and PostgreSQL
        "etcdserver: permission denied",
        "permission denied for",
        // MySQL
        "command denied",
        // Kubernetes
        "is forbidden: user",
        // S3
        "accessdenied",
    ];
    let text = text.to_lowercase();
    WORDINGS.iter().any(|wording| text.contains(wording))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// `Failure` does not implement `Error`, so that every error can be converted into it.
impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            let cause_text = cause.to_string();
            // Skip a cause that the message already includes.
            if !text.contains(&cause_text) {
                text = format!("{text}: {cause_text}");
            }
            source = cause.source();
        }
        Self(text.replace('\n', " "))
    }
}
