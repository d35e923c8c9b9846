//! Runs one case on a runtime of its own.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

use crate::{
    Test,
    case::{Case, Failure, Outcome, Running},
    failure::message_of,
    history::History,
    law::Law,
    verdict::Verdict,
};

/// Runs the case until it ends or `stop` is cancelled, and checks its history.
pub(crate) fn play(case: &Case, test: Test, stop: &CancellationToken) -> Verdict {
    let runtime = match Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Verdict::Failed(format!("cannot start a runtime: {error}")),
    };
    let (history, pool, backends) = (test.history().clone(), test.pool(), test.backends.clone());
    let sent = test.sent.clone();
    let running = stop.run_until_cancelled(fail_if_stuck((case.run)(test), &history, STUCK));
    let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(running)));
    let outlived_limit = sent.outlived_limit();
    if let Some(pool) = pool {
        runtime.block_on(pool.close());
    }
    runtime.block_on(async { backends.end() });
    runtime.shutdown_timeout(Duration::from_secs(1));
    let verdict = match ended {
        Ok(Some(Ok(()))) => return history.check().map_or_else(Verdict::Failed, |()| Verdict::Passed),
        // A stall excuses the case's own expectations, but no violation in its history.
        Ok(Some(Err(failure))) if failure.is_stall() => {
            history.check().map_or_else(Verdict::Failed, |()| failure.into_verdict())
        }
        Ok(Some(Err(failure))) => failure.into_verdict(),
        Ok(None) => Verdict::stopped(),
        Err(panic) => Verdict::Failed(message_of(&*panic).into()),
    };
    match (verdict, outlived_limit) {
        // The case has relied on a claim that the server was not willing to keep for that long.
        (Verdict::Failed(text) | Verdict::Stalled(text), Some(limit)) => Verdict::Untested(format!(
            "needs a longer lease than the server's limit of {limit:.1?} (for ZooKeeper, raise `maxSessionTimeout`); \
             it ended with: {}",
            text.lines().next().unwrap_or_default()
        )),
        (verdict, _) => verdict,
    }
}

/// Prefixes a failure message with the law that was broken.
pub(crate) fn explain(law: Law, failure: &str) -> String {
    format!("{}: {}\n{failure}", law.title(), law.statement())
}

/// A case fails if it makes no progress for this long. There is no total limit, so slow machines can finish.
const STUCK: Duration = Duration::from_secs(60);

async fn fail_if_stuck(mut case: Running, history: &History, stuck: Duration) -> Outcome {
    let mut steps = None;
    loop {
        match tokio::time::timeout(stuck, &mut case).await {
            Ok(outcome) => return outcome,
            Err(_) if steps == Some(history.steps()) => {
                return Err(Failure::new(format!(
                    "expected an answer or a free lock, but saw no progress for {stuck:?}"
                )));
            }
            Err(_) => steps = Some(history.steps()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_case_may_take_long_only_if_it_makes_progress() {
        let history = Arc::new(History::default());
        let busy = history.clone();
        let slow: Running = Box::pin(async move {
            for _ in 0..100 {
                tokio::time::sleep(STUCK / 2).await;
                busy.step();
            }
            Ok(())
        });
        assert!(fail_if_stuck(slow, &history, STUCK).await.is_ok());
        let hanging: Running = Box::pin(std::future::pending());
        assert!(fail_if_stuck(hanging, &history, STUCK).await.is_err());
    }
}
