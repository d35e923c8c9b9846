//! Cargo subcommands that only `cargo xtask test --full` needs.

use std::{env, process::Command};

use crate::{
    servers::{conda, on_path},
    step::{Result, cargo, run},
    workspace,
};

/// Returns `cargo` with these arguments. If the tool is missing, it is installed into the build folder first: from
/// conda-forge if `micromamba` finds it there, which takes seconds, and otherwise from its source.
pub(crate) fn cargo_with(tool: &str, arguments: &str) -> Result<Command> {
    let folder = workspace::output()?.join("../tools").join(tool);
    let programs = folder.join("bin");
    if !on_path(tool) && conda::install_package(tool, tool, &folder).is_err() {
        // Use `--debug`, because optimising the tool would cost more time than it saves.
        run(tool, cargo(&format!("install --debug --locked {tool} --root")).arg(&folder))?;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut command = cargo(arguments);
    command.env("PATH", env::join_paths(env::split_paths(&path).chain([programs]))?);
    Ok(command)
}
