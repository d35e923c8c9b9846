//! The conformance suite against Oracle's MySQL: the `mysqld` in `POLYLOCK_MYSQLD`, or in the `PATH`.

mod leftovers;

use std::{io, process::ExitCode, time::Duration};

use async_trait::async_trait;
use lock_conformance::{Fixture, Need, Server, servers::Mysql};
use lock_core::{
    Name, Result,
    backend::{Backend, Url},
    guarantees::{Fault, Guarantees, Wakeup},
};
use lock_mysql::DRIVER;

fn main() -> ExitCode {
    if Mysql::find_oracle().is_none() {
        eprintln!(
            "\n*** MYSQL IS NOT TESTED: set POLYLOCK_MYSQLD, or put Oracle's mysqld into the PATH. ***\n"
        );
        return ExitCode::SUCCESS;
    }
    lock_conformance::main(OracleFixture)
}

/// A server with its default configuration.
#[derive(Debug)]
struct OracleFixture;

#[async_trait]
impl Fixture for OracleFixture {
    fn name(&self) -> &'static str {
        "mysql"
    }

    fn guarantees(&self) -> Guarantees {
        let mut guarantees = (DRIVER.guarantees)();
        guarantees.exclusion = guarantees.exclusion.with(Fault::ServerRestart);
        guarantees.wakeup = Wakeup::Push;
        guarantees
    }

    fn offers(&self) -> &'static [Need] {
        Mysql::OFFERS
    }

    /// The other groups send it no other statements than MariaDB.
    fn groups(&self) -> Option<&'static [&'static str]> {
        Some(&[
            "cancellation",
            "exclusion",
            "fencing",
            "inspection",
            "laws",
            "loss",
            "names",
            "records",
            "recovery",
            "release",
            "renewal",
            "waiting",
        ])
    }

    /// Longer than usual, because a holder must outlive a restart, which takes MySQL seconds.
    fn ttl(&self) -> Duration {
        Duration::from_millis(1500)
    }

    fn serve(&self) -> io::Result<Box<dyn Server>> {
        let program = Mysql::find_oracle().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(Mysql::oracle(program, &[])?))
    }

    async fn connect(&self, url: &str) -> Result<Box<dyn Backend>> {
        (DRIVER.connect)(Url::parse(url)?).await
    }

    fn record(&self, url: &str, name: &Name) -> Result<String> {
        (DRIVER.key)(&Url::parse(url)?, name)
    }

    fn leftovers(&self, server: &dyn Server) -> io::Result<Vec<String>> {
        leftovers::find(server)
    }
}
