//! The benchmark on a backend that is not built in.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod my_locks;

use std::{future::pending, process::ExitCode};

use libtest_mimic::{Arguments, Failed, Trial};
use lock_bench::{
    Plan, Silent,
    results::{Kind, Outcome, Workload},
};
use lock_conformance::{Server, servers::Redis};

fn main() -> ExitCode {
    polylock::backend::register(&my_locks::DRIVER).unwrap();
    if let Some(code) = lock_bench::reexecuted() {
        return code;
    }
    let trials = vec![
        Trial::test("a_registered_backend_is_measured_beside_redis", || {
            is_measured_beside_redis(&[Workload::Uncontended, Workload::HandoverBetween])
        }),
        Trial::test("full::a_registered_backend_gets_every_workload", || {
            is_measured_beside_redis(Workload::ALL)
        }),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn is_measured_beside_redis(workloads: &[Workload]) -> Result<(), Failed> {
    let server = Redis::start(&[])?;
    let mut plan = Plan::new([format!("hash://{}/locks", server.address()), server.url(None)]).quick();
    (plan.workloads, plan.rounds) = (workloads.iter().copied().collect(), 1);
    plan.check()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let results =
        runtime.block_on(lock_bench::compare_with(&plan, my_locks::scratch, &Silent, pending())).results;

    let names: Vec<_> = results.servers.iter().map(|server| &server.backend).collect();
    assert_eq!(names, ["hash", "redis"]);
    let ours: Vec<_> = results.measurements.iter().filter(|it| it.contender.kind == Kind::Ours).collect();
    assert_eq!(ours.len(), 2 * workloads.len(), "{ours:#?}");
    for it in ours {
        match (names[it.server].as_str(), it.workload, &it.outcome) {
            ("hash", Workload::Readers, outcome) => {
                assert!(
                    matches!(outcome, Outcome::Absent(why) if why.contains("no shared locks")),
                    "{it:#?}"
                );
            }
            (.., outcome) => assert!(matches!(outcome, Outcome::Measured(_)), "{it:#?}"),
        }
    }
    assert_eq!(server.command(&["KEYS", "*"])?.trim(), "polylock:server-marker");
    Ok(())
}
