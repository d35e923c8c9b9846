//! The conformance suite through PgBouncer in transaction mode.
//!
//! There is one test for each group of cases. It runs this program again as the suite, and the cases of the group
//! share the servers.

mod fixture;

use std::{env, process::ExitCode};

use libtest_mimic::{Arguments, Failed, Trial};
use lock_conformance::{groups, servers::reexecuted};

/// Set if this process runs the suite.
const SUITE: &str = "POLYLOCK_PGBOUNCER";

/// The groups that depend on connections most.
const GROUPS: &[&str] = &["exclusion", "laws", "reconnect", "waiting"];

fn main() -> ExitCode {
    // The suite's own children inherit the variable.
    if env::var_os(SUITE).is_some() {
        return lock_conformance::main(fixture::PostgresFixture { name: "pgbouncer", pooler: true });
    }
    if let Some(code) = reexecuted() {
        return code;
    }
    let groups = groups::chosen(GROUPS).into_iter().map(|group| {
        let run = move || groups::run(group, (SUITE, "1"), 3).map_err(Failed::from);
        Trial::test(format!("{group}_through_pgbouncer"), run)
    });
    libtest_mimic::run(&Arguments::from_args(), groups.collect()).exit_code()
}
