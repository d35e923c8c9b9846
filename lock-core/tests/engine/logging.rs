//! Tests that the log has the expected spans and events, and no secrets.

use crate::support::faulty::{Injection, RequestKind};
use crate::support::{Log, World, secs};

#[tokio::test(start_paused = true)]
async fn requests_and_losses_are_logged_without_the_owner() {
    let (log, _default) = Log::start(tracing::Level::TRACE);

    let world = World::new();
    let (locks, script) = world.client();
    let lock = locks.lock("orders/42").unwrap();
    let guard = lock.acquire().await.unwrap();
    let owner = guard.owner();
    tokio::time::sleep(secs(5)).await;
    script.always(RequestKind::Renew, Injection::Refuse);
    guard.ended().await;
    let shown = format!("{guard:?} {lock:?} {locks:?}");
    // The lock is lost, so its claim is released in the background. Sleep until that release has been logged.
    guard.release().await.unwrap_err();
    tokio::time::sleep(secs(1)).await;

    let text = log.text() + &shown;
    for span in ["acquire{name=orders/42", "renew{name=orders/42", "release{name=orders/42"] {
        assert!(text.contains(span), "no span {span} in:\n{text}");
    }
    let lost = text.lines().find(|line| line.contains("lost the lock")).unwrap();
    assert!(
        lost.contains("WARN")
            && lost.contains("orders/42")
            && lost.contains("token=1")
            && lost.contains("no renewal was confirmed"),
        "{lost}"
    );
    assert!(text.contains("could not renew the lock; retrying"));
    assert!(!text.contains(&owner.to_hex()), "an owner is a secret:\n{text}");
}
