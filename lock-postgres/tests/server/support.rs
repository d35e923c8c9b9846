//! Connects the tests to their servers.

use lock_conformance::{servers::Postgres, support::TIMEOUT};
use lock_core::{
    Name,
    backend::{Backend, Claim, Owner, Url},
};
use lock_postgres::{PostgresBackend, PostgresOptions};

/// Gives `psql` the same `current_date` as the backend, whose sessions always use UTC.
pub(crate) const UTC: &str = "timezone=UTC";

pub(crate) fn options(server: &Postgres, user: &str, schema: &str) -> PostgresOptions {
    let options = PostgresOptions::new("127.0.0.1", "locks", user).port(server.address().port());
    options.password("secret").without_tls().schema(schema).unwrap()
}

/// Returns a URL for connecting with sqlx directly.
pub(crate) fn url(server: &Postgres) -> String {
    format!("postgres://locks:secret@{}/locks?sslmode=disable", server.address())
}

pub(crate) async fn backend(server: &Postgres, schema: &str) -> PostgresBackend {
    PostgresBackend::connect(options(server, "locks", schema)).await.unwrap()
}

pub(crate) async fn connect(hosts: &str, options: &str) -> lock_core::Result<Box<dyn Backend>> {
    let url = format!("postgres://locks:secret@{hosts}/locks?sslmode=disable&connect_timeout=30&{options}");
    (lock_postgres::DRIVER.connect)(Url::parse(&url)?).await
}

/// Returns a claim that queues for its lock, with a lease that does not end during the test.
pub(crate) fn claim(name: &str) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), 4 * TIMEOUT).queued(true).labelled("test")
}
