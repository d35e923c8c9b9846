use std::{collections::BTreeSet, sync::Arc};

use lock_core::backend::{Connections, Finding, Notification, RecordNotification};
use tokio::runtime::Handle;

use crate::unix::{directory::Directory, liveness::Processes, thread_pool::ThreadPool};

/// A watcher that sends no notifications, so that waiters poll.
#[derive(Debug)]
pub(crate) struct Watcher;

#[derive(Debug)]
pub(crate) enum Subscription {}

impl Watcher {
    pub(crate) fn new(
        _: Arc<Directory>,
        _: Arc<Processes>,
        _: Arc<Connections<ThreadPool>>,
        _: Handle,
    ) -> Self {
        Self
    }

    pub(crate) fn subscribe(&self, _files: &[&str], _processes: &BTreeSet<String>) -> Option<Subscription> {
        None
    }

    pub(crate) fn check(&self, _process: &str) -> Option<Finding> {
        None
    }
}

impl Subscription {
    pub(crate) fn notify(&self) {
        match *self {}
    }

    pub(crate) fn into_notification(self) -> Notification {
        match self {}
    }

    pub(crate) fn into_record_notification(self) -> RecordNotification {
        match self {}
    }
}
