use std::{sync::Arc, time::Duration};

use lock_core::{
    Result,
    backend::{Moment, SharedAttempt},
};

use super::{Connector, Pool, PooledConnection, TEST_AFTER_IDLE};

/// How long callers share the error of a failed attempt to connect.
const SHARE_REFUSAL: Duration = Duration::from_millis(100);

impl<C: Connector> Pool<C> {
    /// Checks that the server can be reached. During an outage, one caller tries to connect, and the others share the
    /// outcome.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`checkout`](Self::checkout).
    pub async fn ready(self: &Arc<Self>) -> Result<()> {
        if let Some(outcome) = self.last_outcome() {
            return outcome;
        }
        let attempt = {
            let mut last = self.attempt.lock();
            match last.as_ref().filter(|attempt| attempt.outcome().is_none()) {
                Some(attempt) => attempt.clone(),
                None => match self.last_outcome() {
                    Some(outcome) => return outcome,
                    // Use the pool's runtime, because only that runtime can drive the test of an idle connection.
                    None => last.insert(SharedAttempt::start(&self.runtime, self.clone().reach())).clone(),
                },
            }
        };
        attempt.wait().await
    }

    async fn reach(self: Arc<Self>) -> Result<()> {
        let connected = self.checkout().await.map(PooledConnection::put_back);
        if let Err(error) = &connected {
            self.state.lock().last_refusal = Some((Moment::now(), error.clone()));
        }
        connected
    }

    /// Returns the outcome of a recent attempt to reach the server, or `None` if there is no recent outcome.
    fn last_outcome(&self) -> Option<Result<()>> {
        let (now, state) = (Moment::now(), self.state.lock());
        if state.last_success.is_some_and(|at| now.saturating_since(at) < TEST_AFTER_IDLE) {
            return Some(Ok(()));
        }
        let refusal = state.last_refusal.as_ref().filter(|(at, _)| now.saturating_since(*at) < SHARE_REFUSAL);
        refusal.map(|(_, error)| Err(error.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

    use async_trait::async_trait;
    use lock_core::{Error, ErrorKind};
    use tokio::time::{sleep, timeout};

    use super::*;

    /// A server that never answers.
    #[derive(Debug, Default)]
    struct Silent {
        attempts: AtomicU32,
    }

    #[async_trait]
    impl Connector for Silent {
        type Connection = Box<()>;

        fn timeout(&self) -> Duration {
            Duration::from_secs(2)
        }

        async fn connect(&self) -> Result<Box<()>> {
            self.attempts.fetch_add(1, SeqCst);
            sleep(self.timeout()).await;
            Err(Error::new(ErrorKind::Unavailable, "it took too long"))
        }

        async fn test(&self, _connection: &mut Box<()>) -> bool {
            false
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pool_that_has_failed_to_connect_is_not_ready() {
        let pool = Pool::new(Arc::new(Silent::default()), 10);
        pool.put_back(Box::new(()));
        // A cancelled request closes the only connection.
        drop(pool.checkout().await.unwrap());
        pool.checkout().await.unwrap_err();
        pool.ready().await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_tries_to_connect_while_other_callers_wait() {
        let connector = Arc::new(Silent::default());
        let pool = Pool::new(connector.clone(), 2);
        let limit = connector.timeout() / 10;
        for _ in 0..5 {
            timeout(limit, pool.checkout()).await.unwrap_err();
        }
        assert_eq!(connector.attempts.load(SeqCst), 2);
        timeout(limit, pool.checkout_for_renewal()).await.unwrap_err();
        assert_eq!(connector.attempts.load(SeqCst), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_give_up_share_one_attempt_to_connect() {
        let connector = Arc::new(Silent::default());
        let pool = Pool::new(connector.clone(), 10);
        for _ in 0..3 {
            assert!(timeout(connector.timeout() / 4, pool.ready()).await.is_err(), "it cannot know yet");
        }
        let error = pool.ready().await.unwrap_err();
        assert_eq!((error.kind(), connector.attempts.load(SeqCst)), (ErrorKind::Unavailable, 1));
    }
}
