//! Tests that the log has the expected spans and events, and no secrets.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock},
};

use tracing_subscriber::fmt::MakeWriter;

use crate::support::faulty::{Injection, RequestKind};
use crate::support::{World, secs};

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Collects the events of this thread, until the guard is dropped.
    pub(crate) fn start(level: tracing::Level) -> (Self, tracing::subscriber::DefaultGuard) {
        // Keep a second subscriber alive. While only one exists, `tracing` lets the first thread that reaches an event
        // disable it for all threads. That may be the thread of another test, which has no subscriber.
        static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()));
        let log = Self::default();
        let subscriber =
            tracing_subscriber::fmt().with_max_level(level).with_ansi(false).with_writer(log.clone());
        (log, tracing::subscriber::set_default(subscriber.finish()))
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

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
    guard.release().await.unwrap();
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
