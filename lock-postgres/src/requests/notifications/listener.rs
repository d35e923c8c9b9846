use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use lock_core::Result;
use lock_sql::{__private::Listen, Connector as _, Subscriptions};
use sqlx::{Acquire, Connection, PgPool, postgres::PgListener};
use tokio::{
    sync::oneshot,
    time::{interval, timeout},
};
use tracing::debug;

use super::{HandOver, Shared};
use crate::connection::{connector::Connector, pool::Pool};

/// How long the connection stays open without subscribers.
const KEEP_OPEN: Duration = Duration::from_secs(2);

/// How often the connection is tested, as a multiple of [`KEEP_OPEN`]. A firewall may have dropped it silently.
const TEST_EVERY: u32 = 15;

/// The connection that receives notifications.
pub(super) struct Listener {
    channel: Arc<str>,
    connection: PgListener,
    /// The single-connection pool that `PgListener` requires.
    pool: PgPool,
}

impl Listener {
    async fn connect(connector: &Connector) -> Result<Self> {
        // The name is random, so only clients that can read the queue are able to notify this channel.
        let channel: Arc<str> = format!("polylock_{}", lock_core::backend::Owner::random()?.to_hex()).into();
        let (connection, pool) = connector.listen(&channel).await?;
        Ok(Self { channel, connection, pool })
    }
}

#[async_trait]
impl Listen for Shared {
    type Id = Arc<str>;
    type Subscriber = oneshot::Sender<HandOver>;
    type Connection = Listener;
    type Connector = Connector;

    fn pool(&self) -> &Pool {
        &self.pool
    }

    fn subscriptions(&self) -> &Subscriptions<Self::Id, Self::Subscriber> {
        &self.subscriptions
    }

    async fn open(&self) -> Option<(Self::Id, Self::Connection)> {
        let opened = Listener::connect(self.pool.connector()).await;
        let listener = opened
            .inspect_err(|error| debug!(?error, "no connection for notifications; waiting claims poll"))
            .ok()?;
        Some((listener.channel.clone(), listener))
    }

    async fn receive(&self, listener: &mut Self::Connection) {
        let ended = self.listen(&mut listener.connection).await;
        debug!(?ended, "the connection for notifications has ended");
    }

    async fn close(&self, listener: Listener) {
        drop(listener.connection);
        listener.pool.close().await;
    }
}

impl Shared {
    /// Receives notifications until the connection fails, or there are no subscribers for a while.
    async fn listen(&self, connection: &mut PgListener) -> sqlx::Result<()> {
        let mut ticks = interval(KEEP_OPEN);
        ticks.tick().await;
        let mut untested = 0;
        loop {
            tokio::select! {
                received = connection.try_recv() => match received? {
                    Some(notification) => self.notify(notification.payload()),
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    if self.subscriptions.close_if_unused() {
                        return Ok(());
                    }
                    untested += 1;
                }
                () = self.pool.found_dead_connection() => untested = TEST_EVERY,
            }
            if untested == TEST_EVERY {
                untested = 0;
                let test = async { connection.acquire().await?.ping().await };
                timeout(self.pool.connector().timeout(), test)
                    .await
                    .map_err(|_| sqlx::Error::PoolTimedOut)??;
            }
        }
    }
}
