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

/// The maximum number of claims in one batch.
pub(crate) const MAX_CLAIMS: usize = 100;

/// The maximum total length of the names in one batch, in bytes. A request needs up to eight bytes for each byte of a
/// name, and must be accepted by a server that limits packets to 128 kB.
const MAX_NAME_BYTES: usize = 8 * 1024;

/// Returns `true` if these claims are few enough for one batch.
pub(crate) fn is_small<'a>(claims: impl Iterator<Item = &'a Claim>) -> bool {
    let (count, bytes) =
        claims.fold((0, 0), |(count, bytes), claim| (count + 1, bytes + claim.name.as_str().len()));
    count <= MAX_CLAIMS && bytes <= MAX_NAME_BYTES
}

/// Polls a request once on this thread, which usually sends it, and then moves it to a task on the pool's runtime. The
/// request therefore makes progress even if the caller stops polling.
///
/// The request must set the flag that it receives before it sends anything. If the caller drops the receiver while the
/// flag is unset, the request is cancelled immediately. Otherwise the request gets up to 500 ms to finish, so that its
/// connection can be reused.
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
    // Any connection that the request opens must belong to the pool's runtime.
    let runtime = pool.runtime();
    let inside = runtime.enter();
    // No waker is needed yet, because the task below polls the request again immediately.
    let started = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    drop(inside);
    if let Poll::Ready(done) = started {
        let _ = caller.send(done);
        return answer;
    }
    let pool = pool.clone();
    runtime.spawn(async move {
        // `abandoned` starts a timer only after the caller has gone, because a timer would make every request
        // noticeably more expensive.
        tokio::select! {
            biased;
            answer = request => drop(caller.send(answer)),
            () = abandoned(&pool, caller.closed(), &sent, lease) => {}
        }
    });
    answer
}

/// Resolves when a request should be dropped because its caller has gone. That is immediately if the request was not
/// sent, and otherwise after up to 500 ms, so that its connection can return to `pool`.
async fn abandoned<C: Connector>(
    pool: &Pool<C>,
    caller_gone: impl Future<Output = ()>,
    sent: &AtomicBool,
    lease: Duration,
) {
    let since = Moment::now();
    caller_gone.await;
    let time_to_finish = (lease / 4).clamp(Duration::from_millis(50), Duration::from_millis(500));
    // After a timeout, close the idle connections, which may be dead too. A caller that gives up very quickly was
    // cancelled rather than timed out, so keep the connections in that case.
    if Moment::now().saturating_since(since) >= time_to_finish / 8 {
        pool.close_idle_unless_answered(since);
    }
    if sent.load(Relaxed) {
        tokio::time::sleep(time_to_finish).await;
    }
}
