//! `cargo xtask simulate`: builds the simulation with the flags that let its seeds replay, and runs it.

use std::{
    io,
    process::{Command, Output},
};

use crate::{
    report::Count,
    step::{Result, cargo, run, shown, wrapped},
};

/// Tokio accepts a random seed only with `tokio_unstable`, and `lock-core` only with `polylock_simulation`.
const FLAGS: &str = "--cfg tokio_unstable --cfg polylock_simulation";

pub(crate) fn simulate(arguments: &[String]) -> Result {
    run("simulation", command("run").arg("--").args(arguments))
}

/// Builds the simulation and runs the fixed seeds at the lowest CPU priority. Load cannot change the result, because
/// time is simulated.
pub(crate) fn play_fixed_seeds() -> io::Result<Output> {
    wrapped("nice", &["-n", "19"], &command("run")).output()
}

/// Shows and counts the output of [`play_fixed_seeds`], as a step of the tests.
pub(crate) fn test(output: Output, count: &mut Count) -> Result {
    eprintln!("\n=== simulation\n    {}", shown(&command("run")));
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    eprint!("{text}");
    *count = Count::read(&text);
    if output.status.success() { Ok(()) } else { Err("`cargo xtask simulate` failed".into()) }
}

/// Returns the `cargo build` or `cargo run` command for the simulation.
pub(crate) fn command(verb: &str) -> Command {
    let mut command = cargo(&format!("{verb} --quiet --package polylock-simulation --profile simulation"));
    command.env("RUSTFLAGS", FLAGS);
    command
}
