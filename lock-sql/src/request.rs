use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use lock_core::{
    Result,
    backend::{Claim, Moment},
};
use tokio::sync::oneshot;

use crate::{Connector, Pool, round_trips::for_caller};

/// The most claims in one batch.
pub(crate) const MAX_CLAIMS: usize = 100;

/// The most bytes of their names together. A text has each name up to eight times over, and must pass a server whose
/// packets are limited to 128 kB.
const MAX_NAME_BYTES: usize = 8 * 1024;

/// Returns `true` if these claims are few enough for one batch.
pub(crate) fn is_small<'a>(claims: impl Iterator<Item = &'a Claim>) -> bool {
    let (count, bytes) =
        claims.fold((0, 0), |(count, bytes), claim| (count + 1, bytes + claim.name.as_str().len()));
    count <= MAX_CLAIMS && bytes <= MAX_NAME_BYTES
}

/// Starts a request on this thread, which usually sends it, and leaves the rest to a task on the pool's runtime. So
/// the request goes on even if the caller does not poll, or is gone.
///
/// The request sets the flag when it is sent. If the caller is gone before that, the request is dropped. After that,
/// it has a moment to end, so that its connection need not be closed.
pub fn start<C, T, F>(
    pool: &Arc<Pool<C>>,
    lease: Duration,
    request: impl FnOnce(Arc<AtomicBool>) -> F,
) -> oneshot::Receiver<Result<T>>
where
    C: Connector,
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let (mut caller, answer) = oneshot::channel();
    let sent = Arc::new(AtomicBool::new(false));
    let mut request = Box::pin(for_caller(request(sent.clone())));
    // Connections that it opens must belong to the runtime of the pool.
    let runtime = pool.runtime();
    let inside = runtime.enter();
    // The task polls it again immediately, so it needs no waker yet.
    let started = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    drop(inside);
    if let Poll::Ready(done) = started {
        let _ = caller.send(done);
        return answer;
    }
    let pool = pool.clone();
    runtime.spawn(async move {
        // `abandoned` sets a timer only when the caller is gone, because a timer for each request would cost a
        // noticeable part of it.
        tokio::select! {
            biased;
            answer = request => drop(caller.send(answer)),
            () = abandoned(&pool, caller.closed(), &sent, lease) => {}
        }
    });
    answer
}

/// Resolves when a request should be dropped because its caller is gone: immediately if it was not sent, otherwise
/// after up to 500 ms, so that its connection can be used again. `pool` is that of the request.
async fn abandoned<C: Connector>(
    pool: &Pool<C>,
    caller_gone: impl Future<Output = ()>,
    sent: &AtomicBool,
    lease: Duration,
) {
    let since = Moment::now();
    caller_gone.await;
    let time_to_finish = (lease / 4).clamp(Duration::from_millis(50), Duration::from_millis(500));
    // A caller that gives up sooner has other reasons than a connection that does not answer.
    if Moment::now().saturating_since(since) >= time_to_finish / 8 {
        pool.close_idle_unless_answered(since);
    }
    if sent.load(Relaxed) {
        tokio::time::sleep(time_to_finish).await;
    }
}
