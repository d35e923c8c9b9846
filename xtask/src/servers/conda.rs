//! The servers that come from conda-forge. `micromamba` installs each into a folder of its own.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::{folder, is_file, on_path};
use crate::step::{self, Result};

pub(crate) struct Server {
    pub(crate) package: &'static str,
    folder: &'static str,
    program: &'static str,
    /// The environment variable that passes the program's path to the tests.
    pub(crate) variable: &'static str,
}

/// Installs a package into a separate folder if necessary, and returns the path of its program. `package` may list
/// several packages, separated by spaces.
pub(crate) fn install_package(package: &str, program: &str, folder: &Path) -> Result<PathBuf> {
    let program = folder.join("bin").join(program);
    if !is_file(&program) {
        if !on_path("micromamba") {
            return Err(format!("{package} comes from conda-forge; install micromamba").into());
        }
        let mut install = Command::new("micromamba");
        install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        step::run(package, install.arg(folder).args(package.split(' ')))?;
    }
    Ok(program.canonicalize()?)
}

impl Server {
    pub(crate) const fn new(
        package: &'static str,
        folder: &'static str,
        program: &'static str,
        variable: &'static str,
    ) -> Self {
        Self { package, folder, program, variable }
    }

    /// Returns the path of the server program. Installs the server first, unless the environment variable names a
    /// program or an earlier run has installed it.
    pub(crate) fn install(&self) -> Result<PathBuf> {
        let Self { package, variable, .. } = self;
        if let Some(named) = std::env::var_os(variable) {
            return Ok(std::path::absolute(named)?);
        }
        install_package(package, self.program, &folder()?.join(self.folder)).map_err(|error| {
            format!("{error}. To use another {}, set {variable} to its path", self.program).into()
        })
    }
}
