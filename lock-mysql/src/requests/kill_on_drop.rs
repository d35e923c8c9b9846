use std::{sync::Arc, time::Duration};

use lock_core::backend::Moment;
use lock_sql::{Class, Connector as _};
use sqlx::{AssertSqlSafe, Row};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::Requests;
use crate::{
    connection::{
        error::Failure,
        pool::{Pool, PooledConnection},
        session_lock::SessionLock,
    },
    requests::pending_acquires::PendingAcquire,
    sql_text::on_primary,
};

impl Requests {
    /// Waits for the answer to a request to acquire. Without an answer, ends the session on the server, so
    /// that the request cannot have an effect later. If the answer comes before that, `late` gets it.
    pub(crate) async fn answer_or_kill<T, F, L>(
        &self,
        connection: PooledConnection,
        pending: &Arc<PendingAcquire>,
        request: impl FnOnce(PooledConnection) -> F + Send,
        late: impl FnOnce(T) -> L + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
        L: Future<Output = ()> + Send + 'static,
    {
        pending.set_sent();
        let session = connection.inner().lock.clone();
        // If nobody can end the session, its connection must be closed before the release.
        let limit = if session.is_some() { pending.lease() } else { Duration::ZERO };
        let kill = KillOnDrop::new(session, pending, self.background());
        let answered = kill.answered();
        let late = |answer: Result<T, Failure>| async move {
            if !answer.as_ref().is_err_and(Failure::is_disconnect) {
                answered.cancel();
            }
            if let Ok(answer) = answer {
                late(answer).await;
            }
        };
        let answer = connection.send(limit, request, late).await;
        if !answer.as_ref().is_err_and(Failure::is_disconnect) {
            kill.disarm();
        }
        answer
    }
}

/// Ends the session of a request to acquire if it is dropped before the request was answered.
///
/// The server may still act on such a request: a server that was stopped does so when it continues, and a
/// slow network delivers late. The acquire counts as pending until the session has ended. The release, which
/// waits for that, is therefore the last request that has an effect.
#[derive(Debug)]
pub(crate) struct KillOnDrop {
    session: Option<SessionLock>,
    acquire: Arc<PendingAcquire>,
    /// Its connections end the session.
    background: Arc<Pool>,
    answered: CancellationToken,
}

impl KillOnDrop {
    pub(crate) fn new(
        session: Option<SessionLock>,
        acquire: &Arc<PendingAcquire>,
        background: &Arc<Pool>,
    ) -> Self {
        let answered = CancellationToken::new();
        Self { session, acquire: acquire.clone(), background: background.clone(), answered }
    }

    /// Cancel this token if the answer arrives after the drop. The session need not end then.
    pub(crate) fn answered(&self) -> CancellationToken {
        self.answered.clone()
    }

    /// The request was answered.
    pub(crate) fn disarm(mut self) {
        self.session = None;
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else { return };
        let (acquire, background) = (self.acquire.clone(), self.background.clone());
        let answered = self.answered();
        self.background.runtime().spawn(self.answered().run_until_cancelled_owned(async move {
            // After that time polylock has given up the release, and nobody waits any more.
            let deadline = Moment::now() + acquire.lease();
            let mut pause = Duration::from_millis(10);
            while Moment::now() < deadline {
                let since = Moment::now();
                let outcome =
                    timeout(background.connector().timeout(), kill(&background, &session, &answered)).await;
                if matches!(outcome, Ok(Ok(true))) {
                    return;
                }
                debug!(?outcome, "could not end the session of an acquire that was given up");
                if outcome.is_err() {
                    background.close_idle_unless_answered(since);
                }
                sleep(pause).await;
                pause = (pause * 2).min(Duration::from_secs(1));
            }
        }));
    }
}

/// Returns `true` if the session has ended.
///
/// While all answers are late, no new connection opens. So this must not cost the one that the release or a renewal needs.
async fn kill(
    pool: &Arc<Pool>,
    session: &SessionLock,
    answered: &CancellationToken,
) -> Result<bool, Failure> {
    let connection = pool.checkout().await?;
    // It may be the connection of the request itself.
    if answered.is_cancelled() {
        connection.put_back();
        return Ok(false);
    }
    let request = |connection| end_session(connection, session.clone(), answered.clone());
    connection.send(Duration::MAX, request, |_| async {}).await
}

/// Returns `true` if the session has ended. The server frees its lock last, so whoever gets that lock knows.
async fn end_session(
    mut connection: PooledConnection,
    session: SessionLock,
    answered: CancellationToken,
) -> Result<bool, Failure> {
    let mut ended = false;
    for seconds in [0, 1] {
        let text = format!("SELECT GET_LOCK('{session}', {seconds})");
        let row = on_primary(text).fetch_one(&mut *connection).await?;
        ended = row.try_get_unchecked::<Option<i64>, _>(0)? == Some(1);
        if ended {
            let text = format!("DO RELEASE_LOCK('{session}')");
            sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut *connection).await?;
            break;
        }
        // The session may serve another request by now.
        if answered.is_cancelled() {
            break;
        }
        let text = format!("KILL IS_USED_LOCK('{session}')");
        match sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut *connection).await.map_err(Failure::from) {
            Err(failure) if failure.class() != Class::UnknownSession => return Err(failure),
            _ => {}
        }
    }
    connection.put_back();
    Ok(ended)
}
