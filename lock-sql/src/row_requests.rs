//! Keeps requests for locked rows from using up the connections.
//!
//! A statement waits up to a second for a row that another transaction has locked, and occupies a connection meanwhile.
//! Many such statements would leave no connection for other locks. So once any row has stayed locked that long, each
//! request first *probes* its row with a query that does not wait, and is sent only if the row is free.
//!
//! A request on the pool's spare connection always probes first. The spare connection therefore keeps other locks
//! working during the first second, and detects a locked row even if every caller gives up within that second.
//!
//! The row of a heavily used lock is also locked most of the time. A probe tells the two cases apart by the row's
//! version, which keeps changing while the lock is in normal use.

use std::time::Duration;

use lock_core::{Error, ErrorKind, Name, backend::Moment};
use tokio::time::sleep;

use crate::{
    Class, Failure, PooledConnection, Retry, locked_rows::SHORT_TIMEOUT, round_trips::round_trip_done,
    server_name,
};

/// The longest pause between two probes of one request. The first pause is [`SHORT_TIMEOUT`].
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Checks out connections for requests that must lock a row, and holds a request back while its row is blocked.
pub trait RowRequests: Retry {
    /// Returns the version of the lock's row if another transaction has locked the row. The query must not wait for the
    /// row.
    fn locked_version(
        &self,
        connection: &mut PooledConnection<Self::Connector>,
        name: &Name,
    ) -> impl Future<Output = sqlx::Result<Option<u64>>> + Send;

    /// Returns `true` if the row of this lock was locked a moment ago.
    fn is_locked(&self, name: &Name) -> bool {
        self.pools().locked_rows().contains(name)
    }

    /// Like [`Pool::checkout`](crate::Pool::checkout), for a request about this lock.
    ///
    /// # Errors
    ///
    /// Fails if no connection can be opened, or if the row stays locked. The request has had no effect in either case.
    fn checkout_for(&self, name: &Name) -> impl Future<Output = Checkout<Self>> + Send {
        unless_locked(self, name, || self.pools().here().checkout())
    }

    /// Like [`checkout_for`](Self::checkout_for), but returns a connection that is reserved for renewals.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`checkout_for`](Self::checkout_for).
    fn checkout_to_renew(&self, name: &Name) -> impl Future<Output = Checkout<Self>> + Send {
        unless_locked(self, name, || self.pools().background().checkout_for_renewal())
    }
}

type Checkout<R> = Result<PooledConnection<<R as Retry>::Connector>, Failure<<R as Retry>::Dialect>>;

async fn unless_locked<R: RowRequests + ?Sized, F>(
    requests: &R,
    name: &Name,
    checkout: impl Fn() -> F + Send + Sync,
) -> Checkout<R>
where
    F: Future<Output = lock_core::Result<PooledConnection<R::Connector>>> + Send,
{
    let (rows, mut connection) = (requests.pools().locked_rows(), checkout().await?);
    if !connection.is_spare && !rows.are_known() {
        return Ok(connection);
    }
    // Box the probing loop, so that the future of a request without a probe stays small.
    Box::pin(async move {
        loop {
            let version = match requests.locked_version(&mut connection, name).await.map_err(Failure::from) {
                Err(failure) if failure.is_disconnect() => return Err(failure),
                // A probe never waits for a row, so the whole table is locked. The request would time out in the same
                // way.
                Err(failure) if failure.class() == Class::LockedRow => return Err(failure),
                // Ignore other errors. The request will either report the same error, or succeed because it calls a
                // procedure that has more privileges than the user.
                version => version.unwrap_or(None),
            };
            let Some(locked_for) = rows.found(name, version, Moment::now()) else {
                round_trip_done();
                return Ok(connection);
            };
            connection.put_back();
            if locked_for >= SHORT_TIMEOUT && rows.are_known() {
                let (server, hint) =
                    (server_name::<R::Dialect>(requests.server()), requests.locked_row_hint());
                let text = format!("another transaction has locked the row of this lock in {server}{hint}");
                return Err(Error::new(ErrorKind::Unavailable, text).into());
            }
            sleep((3 * locked_for).clamp(SHORT_TIMEOUT, LONGEST_PAUSE)).await;
            connection = checkout().await?;
        }
    })
    .await
}
