use std::{
    fmt,
    future::Future,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tracing::debug;

use crate::{
    Result,
    backend::{Clock, Moment},
    statistics::RequestStatistics,
};

/// Counts and times the requests of one kind.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics {
    requests: AtomicU64,
    answers: AtomicU64,
    errors: AtomicU64,
    nanos: AtomicU64,
    max_nanos: AtomicU64,
}

impl RequestMetrics {
    /// Counts a request that begins at `began`.
    pub(crate) async fn time<T: fmt::Debug>(
        &self,
        clock: &dyn Clock,
        began: Moment,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.requests.fetch_add(1, Relaxed);
        let answer = request.await;
        let took = clock.now().saturating_since(began);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.answers.fetch_add(1, Relaxed);
        self.nanos.fetch_add(nanos, Relaxed);
        self.max_nanos.fetch_max(nanos, Relaxed);
        match &answer {
            Ok(answer) => debug!(?answer, ?took, "answered"),
            Err(error) => {
                self.errors.fetch_add(1, Relaxed);
                debug!(%error, ?took, "failed");
            }
        }
        answer
    }

    pub(crate) fn snapshot(&self) -> RequestStatistics {
        RequestStatistics {
            requests: self.requests.load(Relaxed),
            answers: self.answers.load(Relaxed),
            errors: self.errors.load(Relaxed),
            total: Duration::from_nanos(self.nanos.load(Relaxed)),
            max: Duration::from_nanos(self.max_nanos.load(Relaxed)),
        }
    }
}
