//! The conformance suite on MariaDB and on Oracle's MySQL, each with its default configuration.

use std::{env, io, process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, Server, Suite, servers::Mysql};
use lock_core::guarantees::{Fault, Wakeup};
use lock_mysql::DRIVER;

fn main() -> ExitCode {
    let long_term = fixture("mysql-8.4", || {
        let missing = || io::Error::other("set POLYLOCK_MYSQL_8_4, or run `cargo xtask test mysql-8.4`");
        Mysql::oracle(env::var_os("POLYLOCK_MYSQL_8_4").ok_or_else(missing)?, &[])
    });
    let newest = fixture("oracle-mysql", || {
        let missing = || io::Error::other("set POLYLOCK_MYSQLD, or put Oracle's mysqld into the PATH");
        Mysql::oracle(Mysql::find_oracle().ok_or_else(missing)?, &[])
    });
    // A lease must outlast a restart, which takes MySQL seconds.
    let ttl = Duration::from_millis(1500);
    Suite::new(fixture("mariadb", || Mysql::mariadb(&[])))
        .in_full(long_term.with_ttl(ttl))
        .in_full(newest.with_ttl(ttl))
        .run()
}

fn fixture(name: &'static str, start: fn() -> io::Result<Mysql>) -> DriverFixture {
    let fixture = DriverFixture::new(name, DRIVER, start).with_offers(Mysql::OFFERS);
    fixture.with_leftovers(leftovers).with_guarantees(|server| {
        server.exclusion = server.exclusion.with(Fault::ServerRestart);
        server.wakeup = Wakeup::Push;
    })
}

/// Returns the locks and queue entries that have not expired. The row of a free lock stays, with its last token.
fn leftovers(server: &dyn Server) -> io::Result<Vec<String>> {
    let held = "SELECT 'held', name FROM locks.polylock WHERE deadline > UTC_TIMESTAMP(6)";
    let queued = "SELECT 'queued', name FROM locks.polylock_queue WHERE deadline > UTC_TIMESTAMP(6)";
    let left = server.command(&[held, "UNION ALL", queued])?;
    Ok(left.lines().map(str::to_owned).collect())
}
