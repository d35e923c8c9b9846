use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use lock_core::{
    Error, ErrorKind, FencingToken, Name, Result,
    backend::{Claim, Moment, Mutex, RecordWrite, Written},
    state::{Record, RecordVersion},
};
use lock_sql::{RecordRequests, Retry as _, RowRequests as _, round_trip_done};
use sqlx::Row;

use super::Requests;
use crate::{
    connection::{
        error::{Failure, read_only, unexpected_answer},
        pool::{or_put_back, prepare, read},
    },
    schema::damage::Damage,
    statements::layout::RECORDS,
};

/// The only record format that this release reads and writes.
const FORMAT: i64 = 1;

/// The number of requests for records after which a client prepares their statements. That costs each connection two
/// round trips, which would not pay off for a single job.
const PREPARE_AFTER: u64 = 32;

/// How long prepared writes rely on the check of the tables, which only the transaction includes.
const WRITES_SKIP_CHECK_FOR: Duration = Duration::from_secs(1);

/// What a client remembers of its requests for records.
#[derive(Debug)]
pub(super) struct Records {
    /// Whether the table of records has existed, so that it must not be created again.
    pub(super) has_seen_table: AtomicBool,
    requests: AtomicU64,
    checked_until: Mutex<Moment>,
}

impl Records {
    pub(super) fn new() -> Self {
        Self { has_seen_table: false.into(), requests: 0.into(), checked_until: Mutex::new(Moment::now()) }
    }

    /// Counts a request, and returns `true` if it should use a prepared statement.
    fn is_busy(&self) -> bool {
        self.requests.fetch_add(1, Relaxed) >= PREPARE_AFTER
    }
}

impl RecordRequests for Requests {
    async fn read_record(&self, name: &Name, key: &str) -> Result<Option<Record>, Failure> {
        let connection = self.pool().checkout().await?;
        let (connection, mut rows) = if self.records.is_busy() {
            let mut connection = prepare(connection, &self.statements.read_record_alone).await?;
            let rows = self.statements.prepared_read(name, key).fetch_all(&mut *connection).await;
            or_put_back(connection, rows).await?
        } else {
            read(connection, self.statements.read_record(name, key)).await?
        };
        let replica = rows.pop_if(|row| matches!(row.try_get_unchecked::<Option<i64>, _>(0), Ok(None)));
        if replica.is_some() && self.takes_locks.load(Relaxed) {
            // Returning here closes the connection, so that the next request may reach the primary.
            return Err(read_only(self.server()).into());
        }
        connection.put_back();
        self.records.has_seen_table.store(true, Relaxed);
        let row = match &rows[..] {
            [] => return Ok(None),
            [row] => row,
            _ => return Err(Error::from(Damage::of_key(&self.statements.table, RECORDS)).into()),
        };
        check_format(row.try_get_unchecked(0)?)?;
        let version =
            RecordVersion::new(FencingToken::new(row.try_get_unchecked(1)?), row.try_get_unchecked(2)?);
        let (value, writer_holds): (Vec<u8>, i64) = (row.try_get_unchecked(3)?, row.try_get_unchecked(4)?);
        let is_permanent = row.try_get_unchecked::<i64, _>(5)? != 0;
        Ok(Some(Record::new(value, version, writer_holds != 0).permanent(is_permanent)))
    }

    async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written, Failure> {
        let (mut connection, began) = (self.checkout_for(&claim.name).await?, Moment::now());
        if self.records.is_busy() && began < *self.records.checked_until.lock() {
            connection = prepare(connection, &self.statements.write_record_at_once).await?;
            let written = self.statements.prepared_write(claim, write).execute(&mut *connection).await;
            let (used, written) = or_put_back(connection, written).await?;
            if written.rows_affected() > 0 {
                used.put_back();
                if written.rows_affected() == 1 {
                    self.row_added();
                }
                return Ok(Written::Written);
            }
            round_trip_done();
            connection = used;
        }
        let (connection, rows) = read(connection, self.statements.write_record(claim, write)).await?;
        connection.put_back();
        *self.records.checked_until.lock() = began + WRITES_SKIP_CHECK_FOR;
        self.records.has_seen_table.store(true, Relaxed);
        let row = rows.first().ok_or_else(unexpected_answer)?;
        let (holds, written): (i64, i64) = (row.try_get_unchecked(0)?, row.try_get_unchecked(2)?);
        if holds == 0 {
            return Ok(Written::NotHeld);
        }
        check_format(row.try_get_unchecked(1)?)?;
        if written == 1 {
            self.row_added();
        }
        Ok(if written == 0 { Written::Changed } else { Written::Written })
    }

    async fn record_keys(&self, name: &Name) -> Result<Vec<String>, Failure> {
        let (connection, rows) =
            read(self.pool().checkout().await?, self.statements.record_keys(name)).await?;
        connection.put_back();
        let keys: Vec<Vec<u8>> =
            rows.iter().map(|row| row.try_get_unchecked(0)).collect::<sqlx::Result<_>>()?;
        // Skip keys that are not UTF-8, which only another program can have stored.
        Ok(keys.into_iter().filter_map(|key| String::from_utf8(key).ok()).collect())
    }

    async fn reserve_tokens(
        &self,
        claim: &Claim,
        token: FencingToken,
        last: FencingToken,
    ) -> Result<bool, Failure> {
        let mut connection = self.checkout_for(&claim.name).await?;
        let raised =
            sqlx::raw_sql(self.statements.reserve_tokens(claim, token, last)).execute(&mut *connection).await;
        let (connection, raised) = or_put_back(connection, raised).await?;
        connection.put_back();
        Ok(raised.rows_affected() > 0)
    }

    async fn raise_token(&self, name: &Name, floor: FencingToken) -> Result<(), Failure> {
        let mut connection = self.checkout_for(name).await?;
        let raised = sqlx::raw_sql(self.statements.raise_token(name, floor)).execute(&mut *connection).await;
        or_put_back(connection, raised).await?.0.put_back();
        Ok(())
    }
}

fn check_format(format: i64) -> Result<()> {
    if format == FORMAT {
        return Ok(());
    }
    let text = format!(
        "the record has format {format}, which this version of polylock does not know; update polylock"
    );
    Err(Error::new(ErrorKind::ForeignData, text))
}
