//! `cargo xtask bench`: the figures in the documentation.

use std::process::Command;

use crate::{
    backends, setup,
    step::{self, Result, cargo},
    workspace,
};

/// The Cargo arguments for building and for running the benchmark. Both steps select the same packages and features, so
/// that the benchmark and the command share their dependencies.
const TARGETS: &str = "--profile bench -p lock-bench -p polylock-cli --bench suite \
                       --features lock-bench/all,lock-bench/kubernetes,lock-bench/peers,lock-bench/suite,polylock-cli/etcd";

/// The compiler flag that enables the lock library which `bench/Cargo.toml` keeps out of other builds.
const FLAGS: (&str, &str) = ("RUSTFLAGS", "--cfg polylock_all_peers");

/// Builds `bench/benches/suite` and the command, and runs the suite with these arguments.
pub(crate) fn run(arguments: &[String]) -> Result {
    setup::install(&[])?;
    let mut build = cargo(&format!("build {TARGETS} --bin polylock"));
    step::run("the benchmark and the command", build.envs([FLAGS]))?;
    let mut bench = cargo(&format!("bench {TARGETS} --"));
    bench.args(arguments).envs([FLAGS]).envs(setup::unpack(&["etcd".into(), "mysql".into()])?);
    for backend in backends::from_conda_forge() {
        match setup::install_from_conda(&[&backend]) {
            Ok(places) => _ = bench.envs(places),
            Err(error) => eprintln!("{backend} is left out: {error}"),
        }
    }
    bench.env("POLYLOCK_PROGRAM", workspace::output()?.with_file_name("release").join("polylock"));
    // Pass on the user's working directory, because Cargo runs the benchmark in the folder of its package.
    bench.env("POLYLOCK_CURRENT_DIR", std::env::current_dir()?);
    if let Some(commit) = commit() {
        bench.env("POLYLOCK_COMMIT", commit);
    }
    step::run("benchmark", &mut bench)
}

/// Returns the current commit, with the suffix `-dirty` if there are uncommitted changes.
fn commit() -> Option<String> {
    let mut git = Command::new("git");
    git.args(["describe", "--always", "--dirty", "--abbrev=12"]).current_dir(workspace::root());
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
