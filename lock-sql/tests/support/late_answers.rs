//! Simulates a server that answers so slowly that every login times out.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use lock_conformance::{
    relay::Relay,
    support::{until, until_answered},
};
use lock_core::backend::{Backend, Claim};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::sleep,
};

/// A relay that forwards the requests of all connections, or only those of the first one.
pub(crate) struct LateRelay {
    relay: Relay,
    only_first: Arc<AtomicBool>,
}

impl LateRelay {
    pub(crate) async fn to(server: String) -> Self {
        let (is_first, only_first) = (AtomicBool::new(true), Arc::new(AtomicBool::new(false)));
        let shared = only_first.clone();
        let relay = Relay::through(server, move |mut client, mut server| {
            let (is_first, only_first) = (is_first.swap(false, SeqCst), shared.clone());
            async move {
                let mut bytes = vec![0; 64 * 1024];
                loop {
                    let length = client.read(&mut bytes).await?;
                    if length == 0 {
                        return server.shutdown().await;
                    }
                    if is_first || !only_first.load(SeqCst) {
                        server.write_all(&bytes[..length]).await?;
                    }
                }
            }
        });
        Self { relay: relay.await, only_first }
    }

    pub(crate) fn port(&self) -> u16 {
        self.relay.address.rsplit(':').next().unwrap().parse().unwrap()
    }

    /// `is_held` must query the server directly, without the relay.
    pub(crate) async fn a_release_follows_a_late_answer(
        &self,
        backend: &impl Backend,
        claim: &Claim,
        is_held: impl Fn() -> bool + Send + Sync,
    ) {
        self.only_first.store(true, SeqCst);
        self.relay.hold_answers(true);
        tokio::select! {
            answer = backend.acquire(claim) => panic!("{answer:?}"),
            () = until("the server has granted the lock", &is_held) => {}
        }
        // Wait longer than the time that a cancelled request gets to finish.
        sleep(Duration::from_secs(1)).await;
        self.relay.hold_answers(false);
        until_answered(|| backend.release(claim)).await;
        assert!(!is_held());
    }
}
