//! Queries a server for its version, its durability settings, and the number of commands that it has run.

use std::collections::BTreeMap;

use async_trait::async_trait;

use crate::{failure::Result, results};

/// Administrative access to a server that is being measured.
#[async_trait]
pub(crate) trait Probe: Send + Sync {
    /// Describes the server for the results.
    async fn describe(&mut self) -> Result<results::Server>;

    /// Returns the commands that the server has run so far, or `None` if it does not report them.
    async fn commands(&mut self) -> Option<Commands> {
        None
    }
}

/// The number of commands that a server has run, either since its start or per second.
#[derive(Clone, Debug, Default)]
pub(crate) struct Commands {
    pub(crate) total: f64,
    pub(crate) by_kind: BTreeMap<String, f64>,
}

impl Commands {
    /// Returns the commands per second since the earlier sample `before`.
    pub(crate) fn since(&self, before: &Self, seconds: f64) -> Self {
        let rate = |now: f64, then: f64| ((now - then) / seconds).max(0.0);
        let by_kind = self.by_kind.iter().map(|(kind, count)| {
            (kind.clone(), rate(*count, before.by_kind.get(kind).copied().unwrap_or(0.0)))
        });
        Self {
            total: rate(self.total, before.total),
            by_kind: by_kind.filter(|(_, rate)| *rate > 0.0).collect(),
        }
    }
}
