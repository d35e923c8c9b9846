use std::{collections::HashMap, mem, sync::Arc};

use etcd_client::Event;
use lock_core::backend::Mutex;
use tokio::sync::watch;

use crate::queue_view::QueueView;

/// Has the current view of one queue, and is notified of its changes. Closed when the watch has ended.
pub(crate) type Subscription = watch::Receiver<QueueView>;

/// The queues that the server watches, with their subscribers.
#[derive(Clone, Default)]
pub(crate) struct WatchedQueues(Arc<Mutex<HashMap<String, WatchedQueue>>>);

struct WatchedQueue {
    watch_id: i64,
    view: watch::Sender<QueueView>,
    /// Whether it had no subscriber at the last check, and was not contended since.
    was_unused: bool,
}

impl WatchedQueues {
    pub(crate) fn subscribe(&self, queue: &str) -> Option<Subscription> {
        Some(self.0.lock().get(queue)?.view.subscribe())
    }

    /// Adds a queue that is watched from now on.
    pub(crate) fn add(&self, queue: String, watch_id: i64, view: QueueView) -> Subscription {
        let (view, subscription) = watch::channel(view);
        self.0.lock().insert(queue, WatchedQueue { watch_id, view, was_unused: false });
        subscription
    }

    /// Applies events to the view of a queue, and notifies its subscribers.
    pub(crate) fn apply(&self, queue: &str, events: &[Event]) {
        if let Some(watched) = self.0.lock().get_mut(queue) {
            watched.view.send_modify(|view| view.apply(events));
            watched.was_unused &= !watched.view.borrow().is_contended();
        }
    }

    /// Removes a queue, and notifies its subscribers.
    pub(crate) fn remove(&self, queue: &str) {
        self.0.lock().remove(queue);
    }

    /// Removes all queues, and notifies all subscribers.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes the queues that have no subscribers, had none at the last call, and were not contended since. Returns
    /// their watches.
    ///
    /// A claim that does not wait subscribes only for a moment. That must not keep a watch, because each claim in a
    /// watched queue leaves a deleted key.
    pub(crate) fn remove_unused(&self) -> Vec<i64> {
        let mut queues = self.0.lock();
        let unused = queues.extract_if(|_, watched| {
            let has_none = watched.view.receiver_count() == 0;
            let had_none = mem::replace(&mut watched.was_unused, has_none);
            had_none && has_none
        });
        unused.map(|(_, watched)| watched.watch_id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue_view;

    #[test]
    fn a_queue_stays_while_it_is_contended_between_the_checks() {
        let watched = WatchedQueues::default();
        drop(watched.add("a/".into(), 1, queue_view::tests::view()));
        assert!(watched.remove_unused().is_empty());
        watched.apply("a/", &[]);
        assert!(watched.remove_unused().is_empty());
        assert_eq!(watched.remove_unused(), [1]);
    }

    #[tokio::test]
    async fn a_queue_is_removed_when_it_was_unused_twice_in_a_row() {
        let watched = WatchedQueues::default();
        let subscription = watched.add("a/".into(), 1, QueueView::new(&[], 7));
        assert!(watched.remove_unused().is_empty());
        drop(subscription);
        assert!(watched.remove_unused().is_empty());
        let mut subscription = watched.subscribe("a/").unwrap();
        assert!(watched.remove_unused().is_empty());
        watched.remove("b/");
        assert!(!subscription.has_changed().unwrap());
        watched.remove("a/");
        subscription.changed().await.unwrap_err();
        drop(watched.add("a/".into(), 2, QueueView::new(&[], 7)));
        assert!(watched.remove_unused().is_empty());
        assert_eq!(watched.remove_unused(), [2]);
        assert!(watched.is_empty());
    }
}
