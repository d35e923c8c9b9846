//! The conformance suite against MariaDB.

mod leftovers;

use std::{io, process::ExitCode};

use async_trait::async_trait;
use lock_conformance::{Fixture, Need, Server, servers::Mysql};
use lock_core::{
    Name, Result,
    backend::{Backend, Url},
    guarantees::{Fault, Guarantees, Wakeup},
};
use lock_mysql::DRIVER;

fn main() -> ExitCode {
    lock_conformance::main(MariaDbFixture)
}

/// A server with its default configuration.
#[derive(Debug)]
struct MariaDbFixture;

#[async_trait]
impl Fixture for MariaDbFixture {
    fn name(&self) -> &'static str {
        "mariadb"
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

    fn serve(&self) -> io::Result<Box<dyn Server>> {
        Ok(Box::new(Mysql::mariadb(&[])?))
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
