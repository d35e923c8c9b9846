//! Tests the backend on real servers. Each test starts its own server.
//!
//! Only `cargo xtask test --full` runs the tests in a module `full`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[macro_use]
mod support;

mod access;
mod application;
mod backups;
mod batches;
mod changes;
mod conflicts;
mod connections;
mod cost;
mod damage;
mod faults;
#[path = "../../../lock-sql/tests/support/fleet.rs"]
mod fleet;
mod footprint;
#[path = "../../../lock-sql/tests/support/late_answers.rs"]
mod late_answers;
#[path = "../../../lock-sql/tests/support/lock_batches.rs"]
mod lock_batches;
#[path = "../../../lock-sql/tests/support/locked_rows.rs"]
mod locked_rows;
mod new_names;
mod notifications;
mod pool;
mod proxies;
mod records;
mod recovery;
mod renewals;
mod risks;
#[path = "../../../lock-sql/tests/support/rotation.rs"]
mod rotation;
mod settings;
#[path = "../../../lock-sql/tests/support/shared_locks.rs"]
mod shared_locks;
mod shares;
mod tables;
mod tokens;
#[path = "../../../lock-sql/tests/support/unused_names.rs"]
mod unused_names;
#[path = "../../../lock-sql/tests/support/url_table.rs"]
mod url_table;
mod urls;

mod full {
    mod galera;
}
