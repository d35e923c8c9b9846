//! A minimal connection pool for the contenders that call an SQL driver directly.

use std::sync::Arc;

use polylock::backend::Mutex;

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{failure::Result, target::Target};

pub(super) type Dial<C> = fn(&Target) -> BoxFuture<'_, Result<C>>;

/// Lends out a connection for one operation at a time, the most recently used one first.
pub(super) struct Pool<C> {
    target: Target,
    dial: Dial<C>,
    idle: Mutex<Vec<C>>,
    permits: Arc<Semaphore>,
}

pub(super) struct Lent<C> {
    pub(super) connection: C,
    _permit: OwnedSemaphorePermit,
}

impl<C> AsMut<C> for Lent<C> {
    fn as_mut(&mut self) -> &mut C {
        &mut self.connection
    }
}

impl<C> Pool<C> {
    pub(super) fn new(target: &Target, most: usize, dial: Dial<C>) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(most));
        Arc::new(Self { target: target.clone(), dial, idle: Mutex::default(), permits })
    }

    pub(super) async fn lend(&self) -> Result<Lent<C>> {
        let permit = self.permits.clone().acquire_owned().await?;
        let idle = self.idle.lock().pop();
        let connection = match idle {
            Some(connection) => connection,
            None => (self.dial)(&self.target).await?,
        };
        Ok(Lent { connection, _permit: permit })
    }

    pub(super) fn give_back(&self, lent: Lent<C>) {
        self.idle.lock().push(lent.connection);
    }
}
