//! Tests with the compilers and dependencies that users have, which differ from ours and from `Cargo.lock`.

use std::{
    env, fs,
    process::{self, Command},
};

use super::install::commit_tree;
use crate::{
    servers::{self, conda},
    setup,
    step::{Result, cargo, lean, run, without_package_variables},
    workspace,
};

/// The `rust-version` of the library.
const OLDEST: &str = "1.89";

/// Every feature of the library that does not need sqlx.
const WITHOUT_SQL: &str = "etcd,kubernetes,macros,memcached,metrics,redis,s3,schedule,zookeeper-tls";

/// The backends that talk to their server through another project's driver.
const WITH_DRIVERS: [&str; 7] = ["etcd", "kubernetes", "mysql", "postgres", "redis", "s3", "zookeeper"];

/// Checks the library with the oldest supported compiler, and runs `tests/adopter` outside the repository.
pub(super) fn oldest_compiler() -> Result {
    let toolchain = servers::folder()?.join(format!("rust-{OLDEST}"));
    let rustc = conda::install_package(&format!("rust={OLDEST}"), "rustc", &toolchain)?;
    let kept = workspace::output()?.with_file_name("oldest");
    let old_cargo = |arguments: &str| {
        let mut cargo = lean(without_package_variables(Command::new(rustc.with_file_name("cargo"))));
        cargo.args(arguments.split(' ')).env("RUSTC", &rustc).env("CARGO_TARGET_DIR", kept.join("target"));
        cargo
    };
    let mut check = old_cargo(&format!("check --locked --package polylock --features {WITHOUT_SQL}"));
    run("the library", check.current_dir(workspace::root()).envs([workspace::KUBERNETES_VERSION]))?;

    let source = workspace::root().join("tests/adopter");
    let git = format!("git = {:?}", commit_tree(&kept.join("repository"))?);
    let manifest = fs::read_to_string(source.join("Cargo.toml"))?;
    let manifest = manifest.replace(r#"path = "../../conformance""#, &git).replace(r#"path = "../..""#, &git);
    let outside = env::temp_dir().join(format!("polylock-adopter-{}", process::id()));
    fs::create_dir(&outside)?;
    fs::write(outside.join("Cargo.toml"), manifest)?;
    fs::copy(source.join("program.rs"), outside.join("program.rs"))?;
    let schema = workspace::root().join("lock-postgres/src/statements/schema");
    let files = ["tables.sql", "fence.sql"].map(|file| schema.join(file));
    run("a program with the library from git", old_cargo("run --").args(files).current_dir(&outside))?;
    // Remove the folder only after a success, so that you can repeat a failed step by hand.
    Ok(fs::remove_dir_all(outside)?)
}

/// Runs the tests of these backends in a copy of the workspace, with the newest dependencies that this compiler supports.
pub(super) fn newest_dependencies(backends: &[String]) -> Result {
    let backends = if backends.is_empty() { &WITH_DRIVERS.map(String::from) } else { backends };
    let kept = workspace::output()?.with_file_name("newest");
    let tree = kept.join("source");
    workspace::copy_tree(&tree)?;
    // Edit the manifests, so that the oldest `rust-version` in the workspace does not hold back Cargo's choice of
    // dependencies.
    for folder in workspace::names(&tree, "")?.into_iter().chain([".".into(), "tests/manual".into()]) {
        let manifest = tree.join(folder).join("Cargo.toml");
        if manifest.is_file() {
            fs::write(
                &manifest,
                fs::read_to_string(&manifest)?.replace("\nrust-version", "\n# rust-version"),
            )?;
        }
    }
    run("the newest dependencies", cargo("update").current_dir(&tree))?;
    let mut test = cargo("xtask test");
    test.args(backends).envs(setup::install_from_conda(backends)?);
    run("the tests of the backends", test.current_dir(tree).env("CARGO_TARGET_DIR", kept.join("target")))
}
