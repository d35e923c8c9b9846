use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::sync::Notify;

use crate::{Name, backend::Mutex};

/// A new claim waits while its lock has this many cancelled claims.
const MAX_PER_NAME: usize = 8;
/// Every new claim waits while there are this many cancelled claims in total.
const MAX: usize = 512;

/// Counts the claims that were cancelled or failed before they got their lock, and still need a release.
///
/// Cancelling an acquire is instant, but releasing its claim takes a round trip or two. Without a limit, a program that
/// starts and cancels acquires in a loop would fill the server's queues.
#[derive(Debug, Default)]
pub(super) struct GivenUpClaims {
    /// The total of the counts in `by_name`. It changes only while `by_name` is locked.
    count: AtomicUsize,
    by_name: Mutex<HashMap<Name, usize>>,
    below_limit: Notify,
}

/// A guard that counts one claim in [`GivenUpClaims`] until dropped.
#[derive(Debug)]
pub(crate) struct GivenUp {
    all: Arc<GivenUpClaims>,
    name: Name,
}

impl GivenUpClaims {
    pub(super) fn add(self: &Arc<Self>, name: &Name) -> GivenUp {
        let mut by_name = self.by_name.lock();
        *by_name.entry(name.clone()).or_default() += 1;
        self.count.fetch_add(1, Relaxed);
        GivenUp { all: self.clone(), name: name.clone() }
    }

    /// Returns `true` if a new claim of this lock may be sent.
    pub(super) fn has_room(&self, name: &Name) -> bool {
        match self.count.load(Relaxed) {
            ..MAX_PER_NAME => true,
            MAX.. => false,
            _ => self.by_name.lock().get(name).is_none_or(|count| *count < MAX_PER_NAME),
        }
    }

    /// Waits until a new claim for this lock may be sent. A cancelled claim stops counting after two request timeouts,
    /// even if its release hangs.
    pub(super) async fn room(&self, name: &Name) {
        loop {
            let below_limit = self.below_limit.notified();
            if self.has_room(name) {
                return;
            }
            below_limit.await;
        }
    }
}

impl Drop for GivenUp {
    fn drop(&mut self) {
        let mut by_name = self.all.by_name.lock();
        let Some(count) = by_name.get_mut(&self.name) else { return };
        let was_at_limit = self.all.count.fetch_sub(1, Relaxed) == MAX || *count == MAX_PER_NAME;
        *count -= 1;
        if *count == 0 {
            by_name.remove(&self.name);
        }
        drop(by_name);
        if was_at_limit {
            self.all.below_limit.notify_waiters();
        }
    }
}
