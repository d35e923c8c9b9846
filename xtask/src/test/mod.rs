//! `cargo xtask test`: runs the tests that every change must pass. With `--full`, it runs the remaining, slower checks.

mod environments;
mod features;
mod full;
mod ignored;
mod install;
mod job;
mod last_release;
mod platforms;
mod pytest;
mod python;
mod python_features;
mod runner;
mod versions;

use std::thread;

pub(crate) use self::full::{Part, run_full};
use self::job::Tests;
use crate::{
    programs,
    report::{Count, Report},
    servers::Places,
    setup::{self, PYTHON},
    simulate,
    step::{Result, cargo, shown},
};

/// Runs the tests that `names` selects, where each name is a backend or `python`. If `names` is empty, runs all tests
/// that need only Debian packages.
pub(crate) fn run(names: &[String]) -> Result {
    let mut report = Report::default();
    let install = |_: &mut Count| setup::install(names).and_then(|()| setup::install_from_conda(names));
    let Some(places) = report.step("servers", install) else { return report.end(None) };
    let (python, backends): (Vec<_>, Vec<_>) = names.iter().cloned().partition(|name| name == PYTHON);
    if names.is_empty() || !backends.is_empty() {
        rust(&mut report, &backends, &places);
    }
    if !python.is_empty() {
        python::test(&mut report);
    }
    let mut last_lines = format!("Only `cargo xtask test --full` runs: {}.", Part::summary());
    if names.is_empty() {
        last_lines += &format!(
            "\nKubernetes, S3 and Oracle's MySQL were left out, because they need micromamba: `cargo xtask test {} {}` tests them.",
            crate::backends::from_conda_forge().join(" "),
            crate::backends::MYSQL_LTS
        );
        last_lines +=
            "\nPython was left out, because it needs packages from PyPI: `cargo xtask test python` tests it.";
    }
    report.end(Some(&last_lines))
}

fn rust(report: &mut Report, backends: &[String], places: &Places) {
    if let Some(programs) = report.step("build", |_| programs::build()) {
        let has_simulation = backends.is_empty() || backends.iter().any(|backend| backend == "memory");
        let simulation = has_simulation.then(|| thread::spawn(simulate::play_fixed_seeds));
        report.step("tests", |count| {
            job::check_demanding(&programs)?;
            runner::run(job::list(&programs, Tests::Usual, backends)?, places, count)
        });
        if backends.is_empty() {
            report.step("documentation tests", documentation);
        }
        if let Some(simulation) = simulation {
            report.step("simulation", |count| {
                simulate::test(simulation.join().map_err(|_| "its thread panicked")??, count)
            });
        }
    }
}

fn documentation(count: &mut Count) -> Result {
    let mut command = cargo("test --workspace --all-features --doc --no-fail-fast");
    eprintln!("\n=== documentation tests\n    {}", shown(&command));
    let output = command.output()?;
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    *count = Count::read(&text);
    if !output.status.success() {
        eprintln!("{text}");
        return Err(format!("{} failed", shown(&command)).into());
    }
    Ok(())
}
