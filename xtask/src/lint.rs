//! `cargo xtask lint`: checks the format, the imports, the mutants and the book, and runs clippy, rustdoc, ruff and mypy.

use crate::{
    book, cycles, mutants,
    report::Report,
    rustdoc, setup,
    step::{Result, cargo, run},
    wheel::{self, Environment},
    workspace,
};

pub(crate) fn lint() -> Result {
    let mut report = Report::default();
    report.step("format", |_| run("format", &mut cargo("fmt --all --check")));
    report.step("import cycles", |_| cycles::check(workspace::root()));
    report.step("mutants apply", |_| mutants::check_patches());
    report.step("book", |_| book::build());
    report.step("protoc", |_| setup::install_protoc());
    let clippy = |targets| {
        run("clippy", &mut cargo(&format!("clippy --workspace --all-features {targets} -- -D warnings")))
    };
    // Run clippy twice, because `--all-targets` leaves out the test programs with `test = false`.
    report.step("clippy", |_| ["--all-targets", "--test *"].into_iter().try_for_each(clippy));
    report.step("rustdoc", |_| rustdoc::check());
    report.step("ruff and mypy", |_| python());
    report.end(None)
}

fn python() -> Result {
    let tools = Environment::tools(&["maturin", "mypy", "ruff"])?;
    run("ruff", tools.command("ruff")?.args(["check", ".."]))?;
    run("format of Python", tools.command("ruff")?.args(["format", "--check", ".."]))?;
    run("mypy", tools.command("mypy")?.arg("--cache-dir").arg(wheel::folder()?.join("mypy")))
}
