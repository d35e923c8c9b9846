//! The conformance suite on MariaDB and on Oracle's MySQL, each with its default configuration.

use std::{io, process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, Server, Suite, servers::Mysql};
use lock_core::guarantees::{Fault, Wakeup};
use lock_mysql::DRIVER;

/// The groups that also run on MySQL. The other groups send the same statements to both servers.
const ON_MYSQL: &[&str] = &[
    "cancellation",
    "exclusion",
    "fencing",
    "inspection",
    "jobs",
    "laws",
    "loss",
    "names",
    "records",
    "recovery",
    "release",
    "renewal",
    "shares",
    "waiting",
];

fn main() -> ExitCode {
    let oracle = fixture("oracle-mysql", || {
        let missing = || io::Error::other("set POLYLOCK_MYSQLD, or put Oracle's mysqld into the PATH");
        Mysql::oracle(Mysql::find_oracle().ok_or_else(missing)?, &[])
    });
    Suite::new(fixture("mariadb", || Mysql::mariadb(&[])))
        // Use a longer ttl, because a lease must outlast a restart, which takes MySQL seconds.
        .in_full(oracle.with_ttl(Duration::from_millis(1500)).with_groups(ON_MYSQL))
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
