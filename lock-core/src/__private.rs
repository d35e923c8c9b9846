//! Code that polylock's own crates share. It is not public API, and can change in any release.

use crate::Error;
pub use crate::backend::{
    config::url::follow_url_file,
    network::{
        credentials::Credentials,
        dial::{ATTEMPT_DELAY, connect_tcp, dial, first_success},
        last_valid::LastValid,
        logins::Logins,
        lookup::{is_lookup_slow, resolve},
    },
};
pub use crate::recipes::jobs::stored::job_index::{JobList, job_list};

/// Returns `true` if the error is transient, or is a refused login of a client that has worked before.
#[must_use]
pub fn is_worth_retrying(error: &Error) -> bool {
    error.is_worth_retrying()
}
