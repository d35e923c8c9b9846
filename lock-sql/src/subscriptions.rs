use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use lock_core::backend::{Moment, Mutex, Owner};

/// The pause before reconnecting, after a listener could not connect or has failed right after connecting.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Tracks a client's waiting claims and its *listener*, which is the connection that receives their notifications.
///
/// `L` is the name by which other processes notify the listener. `S` passes a notification on to one claim. Dropping an
/// `S` makes that claim repeat its acquire.
#[derive(Debug)]
pub struct Subscriptions<L, S> {
    state: Mutex<State<L, S>>,
}

#[derive(Debug)]
struct State<L, S> {
    /// The name of the current listener, or `None` while there is no listener.
    listener: Option<L>,
    subscribers: HashMap<Owner, (u64, S)>,
    next_id: u64,
    failed_at: Option<Moment>,
}

/// A waiting claim's registration for notifications. Dropping it unsubscribes the claim.
#[derive(Debug)]
pub struct Subscription<L, S> {
    listener: L,
    owner: Owner,
    id: u64,
    subscriptions: Arc<Subscriptions<L, S>>,
}

impl<L, S> Default for Subscriptions<L, S> {
    fn default() -> Self {
        let state = State { listener: None, subscribers: HashMap::new(), next_id: 0, failed_at: None };
        Self { state: Mutex::new(state) }
    }
}

impl<L: Clone + PartialEq, S> Subscriptions<L, S> {
    /// Subscribes a claim that is about to enter the queue. Returns `None` if there is no listener.
    pub fn subscribe(self: &Arc<Self>, owner: Owner, subscriber: S) -> Option<Subscription<L, S>> {
        let mut state = self.state.lock();
        let listener = state.listener.clone()?;
        let id = state.next_id;
        state.next_id += 1;
        state.subscribers.insert(owner, (id, subscriber));
        drop(state);
        Some(Subscription { listener, owner, id, subscriptions: self.clone() })
    }

    /// Removes the subscriber of a claim that was handed the lock.
    pub fn take(&self, owner: Owner) -> Option<S> {
        self.state.lock().subscribers.remove(&owner).map(|(_, subscriber)| subscriber)
    }

    /// Returns the current listener, if there is one.
    pub fn listener(&self) -> Option<L> {
        self.state.lock().listener.clone()
    }

    /// Returns `false` if the previous listener failed too recently to try again.
    pub fn may_connect(&self) -> bool {
        let failed_at = self.state.lock().failed_at;
        failed_at.is_none_or(|at| Moment::now().saturating_since(at) >= RECONNECT_PAUSE)
    }

    /// Records that a listener has connected, or with `None` that it could not connect.
    pub fn set_connected(&self, listener: Option<L>) {
        let mut state = self.state.lock();
        state.failed_at = listener.is_none().then(Moment::now);
        state.listener = listener;
    }

    /// Records that a listener's connection has ended, and makes all subscribed claims repeat their acquire.
    pub fn set_ended(&self, listener: &L, connected_at: Moment) {
        let now = Moment::now();
        let mut state = self.state.lock();
        if state.listener.as_ref() == Some(listener) {
            state.listener = None;
            state.subscribers.clear();
            // Delay the next listener if this listener failed right after connecting, because the failure would
            // probably repeat.
            state.failed_at = (now.saturating_since(connected_at) < RECONNECT_PAUSE).then_some(now);
        }
    }

    /// Records that the last listener was closed on purpose, so that a new listener may connect immediately.
    pub fn set_closed(&self) {
        self.state.lock().failed_at = None;
    }

    /// Forgets the listener and returns `true` if no claim is waiting. The next waiter then needs a new listener.
    pub fn close_if_unused(&self) -> bool {
        let mut state = self.state.lock();
        if state.subscribers.is_empty() {
            state.listener = None;
        }
        state.subscribers.is_empty()
    }
}

impl<L, S> Subscription<L, S> {
    /// Returns the listener that receives this subscription's notifications.
    pub fn listener(&self) -> &L {
        &self.listener
    }
}

impl<L, S> Drop for Subscription<L, S> {
    fn drop(&mut self) {
        // Remove the entry only if its ID matches. The claim may have repeated its acquire meanwhile, and its newer
        // subscription must stay.
        if let Entry::Occupied(subscriber) = self.subscriptions.state.lock().subscribers.entry(self.owner)
            && subscriber.get().0 == self.id
        {
            subscriber.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_ends_with_its_value_or_its_listener() {
        let subscriptions = Arc::new(Subscriptions::default());
        let owner = Owner::from_bytes([1; 16]);
        assert!(subscriptions.subscribe(owner, "early").is_none(), "there is no listener");
        subscriptions.set_connected(Some(7));
        let (first, second) =
            (subscriptions.subscribe(owner, "first"), subscriptions.subscribe(owner, "second"));
        assert_eq!(first.as_ref().map(|first| *first.listener()), Some(7));
        drop(first);
        assert_eq!(subscriptions.take(owner), Some("second"));
        drop(second);

        let _third = subscriptions.subscribe(owner, "third");
        assert!(!subscriptions.close_if_unused());
        subscriptions.set_ended(&6, Moment::now());
        let is_empty = || subscriptions.state.lock().subscribers.is_empty();
        assert!(!is_empty(), "that was another listener");
        subscriptions.set_ended(&7, Moment::now());
        assert!(is_empty() && subscriptions.listener().is_none() && !subscriptions.may_connect());
    }
}
