use std::{pin::Pin, time::Duration};

use tokio::time::timeout;

use super::{Connector, LATE_ANSWER_TIMEOUTS, PooledConnection};
use crate::round_trips::round_trip_done;

impl<C: Connector> PooledConnection<C> {
    /// Sends a request. If this future is dropped, the request continues in the background for at most `limit`, and its
    /// answer is passed to `late`.
    ///
    /// When the server answers very slowly, no new connection opens in time, because a login takes several round trips.
    /// Keeping this connection is then the only way for a release to reach the server. While the connection waits, it
    /// does not count against the pool's limit, because the answer may never come.
    ///
    /// # Cancel safety
    ///
    /// The request may have an effect after the future was dropped.
    pub async fn send<F, L>(
        self,
        limit: Duration,
        request: impl FnOnce(Self) -> F + Send,
        late: impl FnOnce(F::Output) -> L + Send + 'static,
    ) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
        L: Future<Output = ()> + Send,
    {
        let (pool, permit) = (self.pool.clone(), self.permit.clone());
        let go_on = move |request: Pin<Box<F>>| {
            drop(permit.lock().take());
            let limit = limit.min(pool.connector.timeout().saturating_mul(LATE_ANSWER_TIMEOUTS));
            let Ok(permit) = pool.late_permits.clone().try_acquire_owned() else { return };
            if !limit.is_zero() {
                pool.runtime.spawn(async move {
                    let _ = timeout(limit, async { late(request.await).await }).await;
                    drop(permit);
                });
            }
        };
        let mut unanswered = OnDrop(None);
        let (request, _) = unanswered.0.insert((Box::pin(request(self)), go_on));
        let answer = request.await;
        unanswered.0 = None;
        round_trip_done();
        answer
    }
}

/// A guard that passes its value to its function when the guard is dropped.
struct OnDrop<T, F: FnOnce(T)>(Option<(T, F)>);

impl<T, F: FnOnce(T)> Drop for OnDrop<T, F> {
    fn drop(&mut self) {
        if let Some((value, function)) = self.0.take() {
            function(value);
        }
    }
}
