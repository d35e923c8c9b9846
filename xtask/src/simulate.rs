//! `cargo xtask simulate`: builds the simulation with the flags that let its seeds replay, and runs it.

use std::process::Command;

use crate::{
    report::Count,
    step::{Result, cargo, run, shown},
};

/// Tokio takes a seed only with the first, and `lock-core` only with the second.
const FLAGS: &str = "--cfg tokio_unstable --cfg polylock_simulation";

pub(crate) fn simulate(arguments: &[String]) -> Result {
    run("simulation", command("run").arg("--").args(arguments))
}

/// Runs the fixed seeds, as a step of the tests.
pub(crate) fn test(count: &mut Count) -> Result {
    let mut simulation = command("run");
    eprintln!("\n=== simulation\n    {}", shown(&simulation));
    let output = simulation.output()?;
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    eprint!("{text}");
    *count = Count::read(&text);
    if output.status.success() { Ok(()) } else { Err("`cargo xtask simulate` failed".into()) }
}

/// `cargo build` or `cargo run` for the simulation.
pub(crate) fn command(verb: &str) -> Command {
    let mut command = cargo(&format!("{verb} --quiet --package polylock-simulation --profile simulation"));
    command.env("RUSTFLAGS", FLAGS);
    command
}
