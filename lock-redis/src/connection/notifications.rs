use std::{collections::HashMap, sync::Arc, time::Duration};

use lock_core::{
    FencingToken,
    backend::{Grant, Lease, Moment, Mutex, Notification, RecordNotification, RenewSignal},
};
use redis::Value;
use tokio::sync::watch;

/// Delivers a connection's notifications to waiting claims and to the observers of records.
///
/// All claims share one channel, so each message names the claim that has received the lock.
///
/// The inner value is `None` once the connection is closed. All subscriptions end then, because messages may have been
/// lost.
#[derive(Clone)]
pub(crate) struct Subscriptions(Arc<Mutex<Option<Subscribers>>>);

/// The subscribers of a connection. A claim is listed under `owner:` followed by its lock's key, and a record under the
/// name of its channel.
type Subscribers = HashMap<String, watch::Sender<Option<Handover>>>;

/// A message from the server, which says that a release has handed the lock to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Handover {
    token: u64,
    /// How long the server keeps the lock for the claim. Zero means that the claim did not get the lock and must retry.
    remaining: Duration,
    received: Moment,
}

/// A subscription through which a claim learns that it has received the lock, or that the connection has closed.
pub(crate) struct Subscription {
    subscriptions: Subscriptions,
    claim: String,
    /// The receiver for the server's messages. It is `None` only inside `drop`.
    handover: Option<watch::Receiver<Option<Handover>>>,
}

impl Subscriptions {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Some(HashMap::new()))))
    }

    /// Subscribes for a claim, written as `owner:` and the key of its lock.
    pub(crate) fn subscribe(&self, claim: String) -> Subscription {
        let subscribe = |subscribers: &mut Subscribers| match subscribers.get(&claim) {
            Some(sender) => sender.subscribe(),
            None => {
                let (sender, receiver) = watch::channel(None);
                subscribers.insert(claim.clone(), sender);
                receiver
            }
        };
        let handover = self.with(subscribe).unwrap_or_else(|| watch::channel(None).1);
        Subscription { subscriptions: self.clone(), claim, handover: Some(handover) }
    }

    pub(crate) fn contains(&self, claim: &str) -> bool {
        self.with(|subscribers| subscribers.contains_key(claim)).unwrap_or(false)
    }

    /// Delivers a message from the server to the claim that it names.
    pub(crate) fn notify(&self, message: &[Value]) {
        let Some((handover, claim)) = parse(message) else { return };
        self.with(|subscribers| subscribers.get(claim).map(|sender| sender.send_replace(Some(handover))));
    }

    /// Ends all current and future subscriptions.
    pub(crate) fn close(&self) {
        self.0.lock().take();
    }

    fn with<T>(&self, f: impl FnOnce(&mut Subscribers) -> T) -> Option<T> {
        self.0.lock().as_mut().map(f)
    }
}

impl Subscription {
    /// Returns a future that resolves to the grant when the lock is handed over. It resolves to `None` if the claim
    /// must retry, because the connection was closed or the lock has moved to another server.
    ///
    /// `holder` is the current holder's token, and `requested` is the lease that the claim asked for.
    pub(crate) fn into_notification(
        self,
        holder: u64,
        requested: Lease,
        renew_signal: RenewSignal,
    ) -> Notification {
        Box::pin(async move {
            let handover =
                self.handover_after(holder).await.filter(|handover| !handover.remaining.is_zero())?;
            let grant = Grant::new(FencingToken::new(handover.token), handover.lease(requested));
            Some(grant.with_renew_signal(renew_signal))
        })
    }

    /// Resolves when the record is written, or the connection is closed.
    pub(crate) fn into_record_notification(mut self) -> RecordNotification {
        Box::pin(async move {
            if let Some(written) = &mut self.handover {
                let _ = written.changed().await;
            }
        })
    }

    /// Waits for a handover whose token is larger than the current holder's.
    ///
    /// The message about an older handover can arrive after its lease has ended, when another claim holds the lock.
    async fn handover_after(mut self, holder: u64) -> Option<Handover> {
        let is_newer = |handover: &Option<Handover>| handover.is_some_and(|handover| handover.token > holder);
        let handover = self.handover.as_mut()?.wait_for(is_newer).await;
        handover.ok().and_then(|handover| *handover)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Self { subscriptions, claim, handover } = self;
        subscriptions.with(|subscribers| {
            handover.take();
            if subscribers.get(claim).is_some_and(watch::Sender::is_closed) {
                subscribers.remove(claim);
            }
        });
    }
}

impl Handover {
    /// Returns the new holder's lease, which normally counts from its last acquire request.
    ///
    /// If the server reports less remaining time, for example after a clock step, the start is moved back to match.
    fn lease(&self, requested: Lease) -> Lease {
        let used = requested.length.saturating_sub(self.remaining);
        Lease::new(requested.since.min(self.received - used), requested.length)
    }
}

/// Parses `[channel, "token:remaining:owner:key"]`.
fn parse(message: &[Value]) -> Option<(Handover, &str)> {
    let [_, Value::BulkString(text)] = message else { return None };
    let (token, rest) = std::str::from_utf8(text).ok()?.split_once(':')?;
    let (remaining, claim) = rest.split_once(':')?;
    let (token, remaining) = (token.parse().ok()?, Duration::from_millis(remaining.parse().ok()?));
    Some((Handover { token, remaining, received: Moment::now() }, claim))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(text: &str) -> [Value; 2] {
        [Value::BulkString(b"polylock:wake:0".into()), Value::BulkString(text.into())]
    }

    fn count(subscriptions: &Subscriptions) -> usize {
        subscriptions.with(|subscribers| subscribers.len()).unwrap()
    }

    #[tokio::test]
    async fn only_the_claim_that_the_message_names_is_notified() {
        let subscriptions = Subscriptions::new();
        let [first, second] =
            ["aa:polylock:{x:y}", "bb:polylock:{x:y}"].map(|claim| subscriptions.subscribe(claim.into()));
        subscriptions.notify(&message("17:29000:aa:polylock:{x:y}"));
        let handover = first.handover_after(16).await.unwrap();
        assert_eq!((handover.token, handover.remaining), (17, Duration::from_secs(29)));
        let mut other = std::pin::pin!(second.handover_after(0));
        assert!(tokio::time::timeout(Duration::from_millis(5), &mut other).await.is_err());
    }

    #[tokio::test]
    async fn a_handover_from_before_the_request_is_ignored() {
        let subscriptions = Subscriptions::new();
        let subscription = subscriptions.subscribe("aa:x".into());
        subscriptions.notify(&message("5:100:aa:x"));
        let mut handover = std::pin::pin!(subscription.handover_after(6));
        assert!(tokio::time::timeout(Duration::from_millis(5), &mut handover).await.is_err());
        subscriptions.notify(&message("7:100:aa:x"));
        assert_eq!(handover.await.unwrap().token, 7);
    }

    #[tokio::test]
    async fn closing_ends_present_and_later_subscriptions() {
        let subscriptions = Subscriptions::new();
        let early = subscriptions.subscribe("aa:x".into());
        subscriptions.close();
        assert_eq!(early.handover_after(0).await, None);
        assert_eq!(subscriptions.subscribe("aa:x".into()).handover_after(0).await, None);
    }

    #[test]
    fn a_claim_is_forgotten_with_its_last_subscription() {
        let subscriptions = Subscriptions::new();
        let (one, two) = (subscriptions.subscribe("aa:x".into()), subscriptions.subscribe("aa:x".into()));
        assert_eq!(count(&subscriptions), 1);
        drop(one);
        assert_eq!(count(&subscriptions), 1);
        drop(two);
        assert_eq!(count(&subscriptions), 0);
    }

    #[test]
    fn other_messages_are_ignored() {
        for text in ["", "x", "1:2", "x:1:aa:k", "1:x:aa:k", "-1:1:aa:k"] {
            assert_eq!(parse(&message(text)), None, "{text}");
        }
    }
}
