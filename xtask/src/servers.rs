//! The ways to install a server: from this Debian release, from another one, or from conda-forge.

pub(crate) mod conda;

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{
    step::{self, Result, succeeds},
    workspace,
};

/// The definition of the shell function `unpack`, which each server's script calls.
const UNPACK: &str = include_str!("servers/unpack.sh");

/// The script that installs Debian packages, relative to the workspace's root.
pub(crate) const INSTALL: &str = "xtask/src/servers/install.sh";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Program(&'static str),
    File(&'static str),
}

/// A server that this Debian release does not package, and the script that unpacks it.
pub(crate) struct Unpacked {
    pub(crate) name: &'static str,
    pub(crate) script: &'static str,
    program: &'static str,
    /// The environment variable that passes the program's path to the tests.
    pub(crate) variable: &'static str,
}

/// Environment variables that tell the tests where to find programs outside the PATH.
pub(crate) type Places = Vec<(&'static str, PathBuf)>;

/// Installs a Debian package if its program is missing, without starting a service.
pub(crate) fn install_program(program: &'static str, package: &str) -> Result {
    packages(&[(Part::Program(program), package)])
}

/// Returns the folder for servers that do not come from the machine's Debian release.
pub(crate) fn folder() -> Result<PathBuf> {
    Ok(workspace::output()?.join("../servers"))
}

pub(crate) fn packages(parts: &[(Part, &str)]) -> Result {
    let missing: Vec<_> = parts.iter().filter(|(part, _)| !part.is_present()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let mut packages: Vec<_> = missing.iter().map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    if !on_path("apt-get") {
        return Err(elsewhere(&packages).into());
    }
    let shown = format!("sh {INSTALL} {}", packages.join(" "));
    let mut install = as_root().ok_or_else(|| {
        format!(
            "the tests need Debian packages, which only root can install. Run this command in the repository's \
             top folder. It calls apt-get, and leaves no service running or enabled:\n    sudo {shown}"
        )
    })?;
    install.args(["sh", INSTALL]).args(packages).current_dir(workspace::root()).stdin(Stdio::null());
    step::run_as("installing packages with apt-get", &shown, &mut install)?;
    match parts.iter().find(|(part, _)| !part.is_present()) {
        Some((part, package)) => Err(format!("{package} was installed, but there is no {part:?}").into()),
        None => Ok(()),
    }
}

impl Part {
    fn is_present(self) -> bool {
        match self {
            Self::Program(name) => on_path(name),
            Self::File(path) => is_file(Path::new(path)),
        }
    }
}

impl Unpacked {
    pub(crate) const fn new(
        name: &'static str,
        script: &'static str,
        program: &'static str,
        variable: &'static str,
    ) -> Self {
        Self { name, script, program, variable }
    }

    pub(crate) fn unpack(&self, folder: &Path) -> Result<PathBuf> {
        let program = folder.join(self.program);
        if !is_file(&program) {
            if !on_path("apt-get") {
                return Err(format!("{} is unpacked from Debian's packages, with apt-get", self.name).into());
            }
            let mut unpack = Command::new("bash");
            unpack.args(["-c", &[UNPACK, self.script].concat(), "bash"]).arg(folder).stdin(Stdio::null());
            step::run_as(self.name, "unpacking the server", &mut unpack)?;
        }
        Ok(program.canonicalize()?)
    }
}

fn elsewhere(packages: &[&str]) -> String {
    format!(
        "this task can install servers on Debian and Ubuntu only. Please install what these packages of \
         Debian have, and run the task again:\n    {}\n\
         The tests of one backend need its server alone: cargo xtask test redis",
        packages.join(" ")
    )
}

/// Returns a prefix that runs a command as root. Other users need `sudo` without a password.
fn as_root() -> Option<Command> {
    let id = Command::new("id").arg("-u").output().ok()?;
    if id.stdout.trim_ascii() == b"0" {
        return Some(Command::new("env"));
    }
    let mut sudo = Command::new("sudo");
    sudo.arg("-n");
    succeeds(Command::new("sudo").args(["-n", "true"])).then_some(sudo)
}

/// Looks for a program, including in the folders outside an ordinary user's PATH where Debian puts servers.
pub(crate) fn on_path(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/local/sbin", "/sbin"];
    env::split_paths(&path).chain(usual.map(Into::into)).any(|folder| is_file(&folder.join(program)))
}

fn is_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_found_by_its_name_alone() {
        assert!(on_path("sh"));
        assert!(!on_path("no-such-program-of-polylock"));
        assert!(!on_path(""));
    }
}
