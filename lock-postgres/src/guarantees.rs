use lock_core::{
    Result,
    guarantees::{Fairness, Fault, Faults, Guarantees, Promise, Scope},
};
use sqlx::{PgConnection, Row};

use crate::{
    connection::{connector::Connector, replication::Replication},
    sql_text::on_primary,
};

pub(crate) const REMEDIES: &[(Promise, &str)] = &[
    (
        Promise::Exclusion(Fault::ServerRestart),
        "set `synchronous_commit = on`. Commits then wait for the disk, and for any standby in `synchronous_standby_names`",
    ),
    (
        Promise::Exclusion(Fault::Failover),
        "run a standby, name it in `synchronous_standby_names`, set `synchronous_commit = on`, and do not hide \
         warnings. Every commit on the server then waits for that standby, and hangs while it is down, so give \
         polylock its own role with a `CONNECTION LIMIT`",
    ),
    (
        Promise::Push,
        "add `listen=HOST:PORT` of the server itself to the URL, because a pooler loses notifications",
    ),
];

/// Returns the guarantees that every server gives, whatever its configuration.
pub(crate) fn minimum() -> Guarantees {
    let mut minimum = Guarantees::nothing("PostgreSQL", Scope::Network);
    minimum.exclusion = Faults::of(&[Fault::HolderCrash, Fault::HolderPause, Fault::Partition]);
    // A new token exceeds the stored token and is at least the server's time, so tokens grow as long as either the
    // table or the clock is intact.
    minimum.fencing = Faults::of(&[
        Fault::HolderCrash,
        Fault::HolderPause,
        Fault::Partition,
        Fault::ServerRestart,
        Fault::ServerClockStep,
        Fault::DataLoss,
    ]);
    minimum.fairness = Fairness::Fifo;
    minimum.shares = true;
    minimum.records = true;
    minimum.inspection = true;
    minimum
}

/// Reads this server's guarantees. The caller finds out separately whether notifications work.
pub(crate) async fn read(connection: &mut PgConnection, connector: &Connector) -> Result<Guarantees> {
    let mut guarantees = minimum();
    let (commit, has_standby) =
        connector.step("reading the server's settings", durability(connection)).await?;
    // With any value but `off`, a commit reaches the write-ahead log before it is acknowledged.
    if commit != "off" {
        guarantees.exclusion = guarantees.exclusion.with(Fault::ServerRestart);
    }
    // With these settings, a commit also waits for a standby. `Replication` detects when that wait is cancelled.
    if !matches!(&*commit, "off" | "local") && has_standby && Replication::can_be_checked() {
        guarantees.exclusion = guarantees.exclusion.with(Fault::Failover);
        guarantees.fencing = guarantees.fencing.with(Fault::Failover);
    }
    Ok(guarantees)
}

/// Returns `synchronous_commit`, and whether a commit waits for a standby and warns the client if that wait is
/// cancelled.
async fn durability(connection: &mut PgConnection) -> sqlx::Result<(String, bool)> {
    let row = sqlx::raw_sql(on_primary(
        "SELECT current_setting('synchronous_commit'), current_setting('synchronous_standby_names') <> '' \
         AND current_setting('client_min_messages') <> 'error'",
    ));
    let row = row.fetch_one(connection).await?;
    Ok((row.try_get_unchecked(0)?, row.try_get_unchecked(1)?))
}
