use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::sync::{MutexGuard, Notify};
use tokio_util::sync::CancellationToken;

use crate::{Name, backend::Mutex};

/// Tracks the background releases that have not finished, by lock name.
#[derive(Debug, Default)]
pub(crate) struct BackgroundReleases {
    /// The number of pending releases, which lets callers skip the mutex in the usual case that there are none.
    count: AtomicUsize,
    names: Mutex<Names>,
    /// A signal that fires when the last pending release has finished.
    all_done: Notify,
}

#[derive(Debug, Default)]
struct Names {
    pending: HashMap<Name, (Arc<Turns>, usize)>,
    /// The locks whose release has failed since `Locks::close` was called, or `None` before that call.
    unconfirmed: Option<HashSet<Name>>,
}

/// Lets the releases of one lock take turns, and signals when all have finished.
#[derive(Debug, Default)]
struct Turns {
    turn: tokio::sync::Mutex<()>,
    all_done: CancellationToken,
}

/// A guard that counts one release as pending until dropped.
#[derive(Debug)]
pub(crate) struct BackgroundRelease {
    all: Arc<BackgroundReleases>,
    turns: Arc<Turns>,
    name: Name,
}

impl BackgroundReleases {
    pub(crate) fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    /// Waits until no release is in flight.
    pub(crate) async fn none(&self) {
        loop {
            let all_done = self.all_done.notified();
            if self.names.lock().pending.is_empty() {
                return;
            }
            all_done.await;
        }
    }

    /// Waits until no release of the lock `name` is pending.
    pub(crate) async fn none_of(&self, name: &Name) {
        if self.count() == 0 {
            return;
        }
        loop {
            let Some(turns) = self.names.lock().pending.get(name).map(|(turns, _)| turns.clone()) else {
                return;
            };
            turns.all_done.cancelled().await;
        }
    }

    /// Starts recording the names of locks whose release fails.
    pub(crate) fn record_unconfirmed(&self) {
        self.names.lock().unconfirmed.get_or_insert_default();
    }

    /// Returns the names of the locks whose release is pending or has failed, sorted and without duplicates.
    pub(crate) fn unconfirmed(&self) -> Vec<Name> {
        let names = self.names.lock();
        let mut all: Vec<Name> =
            names.pending.keys().chain(names.unconfirmed.iter().flatten()).cloned().collect();
        all.sort();
        all.dedup();
        all
    }
}

impl BackgroundRelease {
    pub(crate) fn new(all: &Arc<BackgroundReleases>, name: &Name) -> Self {
        let mut names = all.names.lock();
        let (turns, count) = names.pending.entry(name.clone()).or_default();
        *count += 1;
        let turns = turns.clone();
        all.count.fetch_add(1, Relaxed);
        drop(names);
        Self { all: all.clone(), turns, name: name.clone() }
    }

    /// Waits for this release's turn among the releases of the same lock.
    pub(super) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.turns.turn.lock().await
    }

    /// Records that nobody knows whether the server has released the lock.
    pub(crate) fn give_up(&mut self) {
        if let Some(unconfirmed) = &mut self.all.names.lock().unconfirmed {
            unconfirmed.insert(self.name.clone());
        }
    }
}

impl Drop for BackgroundRelease {
    fn drop(&mut self) {
        let mut names = self.all.names.lock();
        if let Some((_, count)) = names.pending.get_mut(&self.name) {
            *count -= 1;
            self.all.count.fetch_sub(1, Relaxed);
            if *count == 0 {
                names.pending.remove(&self.name);
                self.turns.all_done.cancel();
            }
            if names.pending.is_empty() {
                self.all.all_done.notify_waiters();
            }
        }
    }
}
