//! Runs today's Python tests, and the unedited tests of earlier releases, against the installed package.
//!
//! A test that is identical in several suites runs only in the newest of them. `repeated_tests.py` finds those tests.

use std::{fs, path::PathBuf, thread};

use super::releases;
use crate::{
    report::Count,
    step::{Result, isolated, shown},
    wheel::{self, Environment},
    workspace,
};

/// The tests of a release that today's package need not pass.
///
/// List a test here only if it pins a private detail or a wrong result. Any other failure means that a user's program
/// would break, so fix the package instead.
const EXCLUDED: &[Exclusion] = &[
    (
        &["0.1.2"],
        "tests/test_errors.py::test_exceptions_have_one_base_and_can_be_pickled",
        "it pins the number of exception classes, and 0.1.3 added `Deadlock`. The later suites check the same for all of them",
    ),
    (
        &["0.1.4", "0.1.5", "0.1.6", "0.1.7", "0.1.8", "0.1.9"],
        "tests/test_ownership.py::test_a_lock_outlives_the_worker_of_anyio_that_acquired_it",
        "it calls a private method that AnyIO 4.17 has removed. Today's copy ends the worker in another way",
    ),
    (
        &["0.1.5", "0.1.6", "0.1.7", "0.1.8", "0.1.9"],
        "tests/test_private_apis.py::test_a_request_does_not_free_the_lock_of_its_abandoned_thread",
        "since AnyIO 4.17, a cancelled task abandons its thread only on request. Today's copy makes that request",
    ),
];

/// Some releases, one of their tests, and the reason why that test does not run.
type Exclusion = (&'static [&'static str], &'static str, &'static str);

/// The name of a suite, and the folder `python` that contains its tests.
type Suite = (&'static str, PathBuf);

/// The suites to run.
#[derive(Clone, Copy)]
pub(super) enum Suites {
    /// Only today's tests.
    Today,
    /// Today's tests and those of the last release, so that the run does not grow with each release.
    Recent,
    /// The tests of all releases before the last one.
    Older,
}

/// Runs the suites at the same time, because they mostly wait. Each starts servers of its own.
pub(super) fn run(environment: &Environment, chosen: Suites, total: &mut Count) -> Result {
    const RECENT: usize = 2;
    let mut suites = vec![("today", workspace::root().join("python"))];
    suites.extend(releases::python_folders()?.into_iter().rev());
    let chosen = match chosen {
        Suites::Today => 0..1,
        Suites::Recent => 0..RECENT,
        Suites::Older => RECENT..suites.len(),
    };
    let mut failures = Vec::new();
    thread::scope(|scope| {
        let start = |index| {
            let (suite, newer) = (&suites[index], &suites[..index]);
            scope.spawn(move || {
                let mut count = Count::default();
                let outcome = run_suite(environment, suite, newer, &mut count);
                (count, outcome.err().map(|error| error.to_string()))
            })
        };
        let threads: Vec<_> = chosen.map(start).collect();
        for thread in threads {
            let (count, failure) = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            *total += count;
            failures.extend(failure);
        }
    });
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

fn run_suite(
    environment: &Environment,
    (name, folder): &Suite,
    newer: &[Suite],
    count: &mut Count,
) -> Result {
    // A child process would import the package from its current folder, so the tests must not run beside a release's source.
    let output = wheel::folder()?.join("results").join(name);
    fs::create_dir_all(&output)?;
    let (results, log) = (output.join("results.xml"), output.join("log"));
    fs::write(&results, "")?;
    let mut pytest = isolated(&environment.command("pytest")?);
    pytest.current_dir(&output).arg(folder.join("tests")).arg("--junit-xml").arg(&results);
    pytest.arg("-o").arg(format!("pythonpath={:?}", workspace::root().join("xtask/src/test")));
    // pytest does not explain a failed assertion in `support.py`, so a child's output is only in the local variables.
    pytest.arg("--showlocals");
    pytest.args(["-p", "blocked_parent", "-p", "paused_gc", "-p", "repeated_tests", "-p", "small_shm"]);
    pytest.args(newer.iter().map(|(_, folder)| format!("--newer-suite={}/tests", folder.display())));
    for (_, test, reason) in EXCLUDED.iter().filter(|(releases, ..)| releases.contains(name)) {
        eprintln!("{test} of {name} is excluded: {reason}");
        pytest.args(["--deselect", test]);
    }
    eprintln!("\n=== Python tests of {name}\n    {} > {}", shown(&pytest), log.display());
    let file = fs::File::create(&log)?;
    let status = pytest.stdout(file.try_clone()?).stderr(file).status()?;
    eprintln!("\n=== Python tests of {name}: {status}\n{}", String::from_utf8_lossy(&fs::read(log)?));
    *count = read_count(&fs::read_to_string(results)?).unwrap_or_default();
    if !status.success() {
        return Err(format!("the tests of {name} failed. To rerun them:\n    {}", shown(&pytest)).into());
    }
    Ok(())
}

/// Reads the totals of a JUnit report.
fn read_count(report: &str) -> Option<Count> {
    let total = |name| report.split_once(&format!(" {name}=\""))?.1.split('"').next()?.parse::<usize>().ok();
    let (failed, skipped) = (total("failures")? + total("errors")?, total("skipped")?);
    Some(Count { passed: total("tests")?.saturating_sub(failed + skipped), failed, skipped })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_totals_of_pytest_are_read() {
        let report = r#"<testsuite name="pytest" errors="1" failures="2" skipped="3" tests="10" time="4">"#;
        assert_eq!(read_count(report), Some(Count { passed: 4, failed: 3, skipped: 3 }));
        assert_eq!(read_count(""), None);
    }
}
