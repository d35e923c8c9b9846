//! Limits the connections of a case on a server that others use too.

use std::{sync::Arc, time::Duration};

use lock_core::{Result, backend::Backend};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use crate::link::{Gate, Link};

/// How long a case waits for its last releases, and then for each backend to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The backends of one case. If the case has more clients than the pool has room for, they share backends in turn.
#[derive(Debug)]
pub(crate) struct ClientPool {
    size: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    backends: Vec<Arc<dyn Backend>>,
    links: Vec<Link>,
}

impl ClientPool {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, state: Mutex::default() }
    }

    /// Returns a backend behind `link`. It awaits `connect` only if the pool is not full yet.
    pub(crate) async fn client(
        &self,
        link: &Link,
        connect: impl Future<Output = Result<Arc<dyn Backend>>> + Send,
    ) -> Result<Arc<dyn Backend>> {
        let mut state = self.state.lock().await;
        if state.backends.len() < self.size {
            state.backends.push(connect.await?);
        }
        let backend = state.backends[state.links.len() % self.size].clone();
        state.links.push(link.handle());
        Ok(Arc::new(Gate::shared(backend, link)))
    }

    /// Closes all connections. No client of the pool can send a request afterwards.
    pub(crate) async fn close(&self) {
        let state = self.state.lock().await;
        state.links.iter().for_each(Link::heal);
        let released = async {
            while state.backends.iter().any(|backend| Arc::strong_count(backend) > 1) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        // Ignore a timeout, because any remaining locks are removed with the scratch namespace.
        let _ = timeout(CLOSE_TIMEOUT, released).await;
        state.links.iter().for_each(Link::down);
        for backend in &state.backends {
            let _ = timeout(CLOSE_TIMEOUT, backend.close()).await;
        }
    }
}
