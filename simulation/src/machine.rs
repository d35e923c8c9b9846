use std::{sync::Arc, time::Duration};

use lock_core::backend::Mutex;
use tokio::time::Instant;

use crate::{clock::MachineClock, link::Link, plan::Plan};

/// A simulated machine, whose processes share its clocks and its network link.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: char,
    pub(crate) clock: MachineClock,
    /// The link to the server. It is `None` on the server's own machine, whose requests are answered immediately.
    pub(crate) link: Option<Mutex<Link>>,
}

impl Machine {
    pub(crate) fn of_a_client(name: char, plan: &Plan) -> Arc<Self> {
        Arc::new(Self {
            name,
            clock: MachineClock::new(plan),
            link: Some(Mutex::new(Link::new(plan.lease()))),
        })
    }

    pub(crate) fn of_the_server(plan: &Plan) -> Arc<Self> {
        Arc::new(Self { name: 's', clock: MachineClock::new(plan), link: None })
    }

    pub(crate) fn change_link(&self, change: impl FnOnce(&mut Link)) {
        if let Some(link) = &self.link {
            change(&mut link.lock());
        }
    }

    /// See [`Link::is_fair_since`].
    pub(crate) fn is_fair_since(&self, time: Instant) -> bool {
        self.link.as_ref().is_none_or(|link| link.lock().is_fair_since(time))
    }

    /// See [`Link::had_a_slow_mishap_since`].
    pub(crate) fn had_a_slow_mishap_since(&self, time: Instant, latency: Duration) -> bool {
        self.link.as_ref().is_some_and(|link| link.lock().had_a_slow_mishap_since(time, latency))
    }

    /// See [`Link::is_flawless_since`].
    pub(crate) fn is_flawless_since(&self, time: Instant) -> bool {
        self.link.as_ref().is_none_or(|link| link.lock().is_flawless_since(time))
    }
}
