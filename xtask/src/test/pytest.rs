//! Runs the Python tests against the installed package.

use std::fs;

use crate::{
    report::Count,
    step::{self, Result, isolated},
    wheel::{self, Environment},
    workspace,
};

pub(super) fn run(environment: &Environment, total: &mut Count) -> Result {
    // A child process would import the package from its current folder, so the tests must not run beside the source.
    let output = wheel::folder()?.join("results");
    fs::create_dir_all(&output)?;
    let results = output.join("results.xml");
    fs::write(&results, "")?;
    let mut pytest = isolated(&environment.command("pytest")?);
    pytest.current_dir(&output).arg(workspace::root().join("python/tests")).arg("--junit-xml").arg(&results);
    // pytest does not explain a failed assertion in `support.py`, so a child's output is only in the local variables.
    let outcome = step::run("Python tests", pytest.arg("--showlocals"));
    *total += read_count(&fs::read_to_string(results)?).unwrap_or_default();
    outcome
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
