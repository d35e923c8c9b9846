//! How a plan holds its lock.

use std::{sync::Arc, time::Duration};

use polylock::Options;

/// The options of the lock that the user has set with flags.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    pub(crate) ttl: Option<Duration>,
    pub(crate) grace: Option<Duration>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) label: Option<Arc<str>>,
}

impl Hold {
    /// Overrides the options of the URL.
    pub(crate) fn apply_to(&self, mut options: Options) -> Options {
        options.ttl = self.ttl.unwrap_or(options.ttl);
        options.grace = self.grace.or(options.grace);
        options.max_hold = self.max_hold.or(options.max_hold);
        options.label = self.label.clone().or(options.label);
        options
    }
}
