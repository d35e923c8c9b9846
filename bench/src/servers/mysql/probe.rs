//! Connects to MySQL and MariaDB, and describes the server for the report.

use async_trait::async_trait;
use polylock::backend::mysql::MysqlOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row, mysql::MySqlRow};

use crate::{
    failure::Result,
    probe::{Commands, Probe},
    results,
    target::Target,
};

/// The session settings that our backend uses.
const SESSION: &str = "SET autocommit = 1, completion_type = 'NO_CHAIN', innodb_lock_wait_timeout = 1, \
                       sql_mode = 'STRICT_ALL_TABLES'; \
                       SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

pub(crate) struct Mysql {
    connection: MySqlConnection,
    target: Target,
}

/// Connects with the same login and TLS settings as polylock's backend.
pub(crate) async fn dial(target: &Target) -> Result<MySqlConnection> {
    let mut connection = MySqlConnection::connect_with(&options(target)?.driver_options().await?).await?;
    connection.execute(sqlx::raw_sql(SESSION)).await?;
    Ok(connection)
}

fn options(target: &Target) -> Result<MysqlOptions> {
    Ok(MysqlOptions::from_url(target.backend_url()?)?)
}

/// Creates the tables of this run's namespace.
pub(crate) async fn migrate(target: &Target) -> Result {
    // Skip the table of fences, because all clients share it and it is outside the namespace.
    let (all, table) = (options(target)?.migration(), target.table()?);
    let migration: String = all.split_inclusive(';').filter(|statement| statement.contains(&table)).collect();
    let mut connection = dial(target).await?;
    connection.execute(sqlx::raw_sql(AssertSqlSafe(migration))).await?;
    Ok(connection.close().await?)
}

impl Mysql {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        Ok(Self { connection: dial(target).await?, target: target.clone() })
    }

    async fn pairs(&mut self, question: &'static str) -> Result<Vec<(String, String)>> {
        let rows: Vec<MySqlRow> = self.connection.fetch_all(sqlx::raw_sql(question)).await?;
        let text = |row: &MySqlRow, i: usize| row.try_get_unchecked::<String, _>(i);
        rows.iter().map(|row| Ok((text(row, 0)?, text(row, 1)?))).collect()
    }
}

/// Derives the topology from the Galera cluster size, which is missing or 0 without Galera.
fn topology(told: &[(String, String)]) -> String {
    match told.first().and_then(|(_, size)| size.parse::<u32>().ok()) {
        None | Some(0 | 1) => "one server".into(),
        Some(nodes) => format!("{nodes} nodes (Galera)"),
    }
}

#[async_trait]
impl Probe for Mysql {
    async fn describe(&mut self) -> Result<results::Server> {
        let settings = self
            .pairs(
                "SHOW GLOBAL VARIABLES WHERE Variable_name IN \
                 ('version', 'innodb_flush_log_at_trx_commit', 'log_bin', 'sync_binlog')",
            )
            .await?;
        let setting = |name: &str| {
            let found = settings.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map_or("not told", |(_, value)| value.as_str())
        };
        let version = setting("version");
        let mut durability =
            format!("innodb_flush_log_at_trx_commit={}", setting("innodb_flush_log_at_trx_commit"));
        if setting("log_bin") == "ON" {
            durability += &format!(", sync_binlog={}", setting("sync_binlog"));
        }
        Ok(results::Server {
            backend: if version.contains("MariaDB") { "mariadb".into() } else { "mysql".into() },
            url: self.target.shown(),
            version: version.into(),
            durability,
            topology: topology(&self.pairs("SHOW GLOBAL STATUS LIKE 'wsrep\\_cluster\\_size'").await?),
        })
    }

    /// Counts the statements that clients have sent. The counts by kind add up to more than the total, because they
    /// include prepared statements twice.
    async fn commands(&mut self) -> Option<Commands> {
        let told = self
            .pairs("SHOW GLOBAL STATUS WHERE Variable_name = 'Questions' OR Variable_name LIKE 'Com\\_%'")
            .await
            .ok()?;
        let mut commands = Commands::default();
        for (name, count) in told {
            let count = count.parse::<f64>().unwrap_or(0.0);
            match name.strip_prefix("Com_") {
                None => commands.total = count,
                // Skip the benchmark's own queries.
                Some("show_status") => {}
                Some(kind) if count > 0.0 => drop(commands.by_kind.insert(kind.into(), count)),
                Some(_) => {}
            }
        }
        Some(commands)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_a_galera_cluster_are_counted() {
        let told = |size: &str| [("wsrep_cluster_size".to_owned(), size.to_owned())];
        assert_eq!(topology(&told("3")), "3 nodes (Galera)");
        for alone in [&[][..], &told("0"), &told("1")] {
            assert_eq!(topology(alone), "one server");
        }
    }
}
