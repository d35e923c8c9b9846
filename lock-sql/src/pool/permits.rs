use std::{sync::Arc, time::Duration};

use lock_core::{Error, Result};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

/// How long a request waits for a regular permit before it also competes for the spare permit.
const SPARE_AFTER: Duration = Duration::from_millis(50);

/// Limits how many requests of one kind are in flight.
///
/// Requests that wait for locked rows could use up all regular permits. There is therefore one spare permit, whose
/// request never waits for a row.
#[derive(Debug)]
pub(super) struct Permits {
    pub(super) regular: Arc<Semaphore>,
    spare: Arc<Semaphore>,
}

/// The permission to have one request in flight.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) permit: OwnedSemaphorePermit,
    pub(super) is_spare: bool,
}

impl Permits {
    pub(super) fn new(regular: usize, has_spare: bool) -> Self {
        Self { regular: Arc::new(Semaphore::new(regular)), spare: Arc::new(Semaphore::new(has_spare.into())) }
    }

    /// Takes a permit and then calls `connect`. If connecting fails with the spare permit, as on a full server, this
    /// waits for a regular permit and tries again.
    pub(super) async fn admit<C: Send, F>(&self, connect: impl Fn() -> F + Send) -> Result<(C, Permit)>
    where
        F: Future<Output = Result<C>> + Send,
    {
        let mut permit = self.take().await?;
        loop {
            match connect().await {
                Ok(connection) => return Ok((connection, permit)),
                Err(error) if !permit.is_spare => return Err(error),
                Err(_) => {}
            }
            permit = Permit { permit: take_permit(&self.regular).await?, is_spare: false };
        }
    }

    async fn take(&self) -> Result<Permit> {
        let spare = async {
            sleep(SPARE_AFTER).await;
            take_permit(&self.spare).await
        };
        tokio::select! {
            biased;
            permit = take_permit(&self.regular) => Ok(Permit { permit: permit?, is_spare: false }),
            permit = spare => Ok(Permit { permit: permit?, is_spare: true }),
        }
    }
}

pub(super) async fn take_permit(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit> {
    // This error cannot occur, because the semaphore is never closed.
    permits.clone().acquire_owned().await.map_err(|e| Error::invalid_input("no connections").with_source(e))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn a_request_whose_spare_connection_is_refused_waits_for_a_regular_one() {
        let (permits, is_full) = (Permits::new(1, true), AtomicBool::new(true));
        let regular = lock_core::backend::Mutex::new(Some(permits.take().await.unwrap()));
        let connect = || async {
            drop(regular.lock().take());
            if is_full.swap(false, Relaxed) {
                Err(Error::invalid_input("too many connections"))
            } else {
                Ok(())
            }
        };
        assert!(!permits.admit(connect).await.unwrap().1.is_spare);
    }
}
