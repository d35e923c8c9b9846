//! `cargo xtask test`: runs the CI steps, starting with those that find mistakes fastest.

use std::process::Command;

use crate::{
    package, servers,
    soak::Soak,
    step::{self, Result, cargo, run, succeeds},
    workspace,
};

pub(crate) fn run_all() -> Result {
    let places = servers::install()?;
    run("format", &mut cargo("fmt --all --check"))?;
    lint()?;
    let mut doc = cargo("doc --workspace --all-features --no-deps");
    run("documentation", doc.env("RUSTDOCFLAGS", "-D warnings"))?;
    if succeeds(&mut cargo("nextest --version")) {
        run("tests", cargo("nextest run --workspace --all-features").envs(places.clone()))?;
    } else {
        run("tests", cargo("test --workspace --all-features --lib --bins --tests").envs(places.clone()))?;
    }
    // Run one at a time, because parallel soaks overload the machine.
    Soak { backends: Vec::new(), length: "20s".into(), seed: Some(1), jobs: 1, recorded: false }
        .run_on(&places)?;
    run("a build without backends", &mut cargo("test -p polylock --no-default-features --lib"))?;
    run("code in the documentation", &mut cargo("test --workspace --all-features --doc"))?;
    examples()?;
    first_command()?;
    if succeeds(&mut cargo("deny --version")) {
        run("licences and sources", &mut cargo("deny --offline check licenses bans sources"))?;
    }
    package::package()?;
    eprintln!("\n=== all passed");
    Ok(())
}

/// Lints the facade with each feature alone, with no features, and with all features.
fn lint() -> Result {
    let clippy = |title: &str, choice: &str| {
        run(&format!("clippy, {title}"), &mut cargo(&format!("clippy {choice} --all-targets -- -D warnings")))
    };
    clippy("all features", "--workspace --all-features")?;
    clippy("no feature", "-p polylock --no-default-features")?;
    for feature in workspace::features()? {
        clippy(&feature, &format!("-p polylock --no-default-features --features {feature}"))?;
    }
    Ok(())
}

/// Runs every example with its default backend.
fn examples() -> Result {
    run("examples", &mut cargo("build --workspace --all-features --examples"))?;
    let folder = workspace::output()?.join("examples");
    for name in workspace::examples()? {
        run(&format!("example {name}"), &mut Command::new(folder.join(&name)))?;
    }
    Ok(())
}

/// Runs the README's first command as on a machine without protoc, and checks the error for a backend that is
/// not in the build.
fn first_command() -> Result {
    let state = workspace::output()?.join("xtask-state");
    let polylock = |arguments: &str| {
        let mut command = cargo(&format!("run -p polylock-cli -- {arguments}"));
        command.env("XDG_STATE_HOME", &state).env("PROTOC", "/no/protoc").env_remove("POLYLOCK_URL");
        command
    };
    let mut hello = polylock("run hello -- echo hi");
    let output = hello.output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || said.trim() != "hi" {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(format!("the README's first command said {said:?}, not hi:\n{text}").into());
    }
    eprintln!("\n=== {}\n    {}", step::shown(&hello), said.trim());
    let output = polylock("run hello --url etcd://127.0.0.1 -- echo hi").output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    let needed = ["cargo install polylock-cli --features etcd", "protoc"];
    if output.status.success() || !needed.iter().all(|words| text.contains(words)) {
        return Err(format!("it does not say how to get etcd:\n{text}").into());
    }
    Ok(())
}
