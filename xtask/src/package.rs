//! `cargo xtask package`: builds every package from what would be published.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{
    step::{Result, cargo, run, stdout_of},
    workspace,
};

/// The Cargo arguments that build all packages. Cargo resolves dependencies among the packages within this workspace,
/// as if they were already published.
const PACKAGE: &str = "package --workspace --exclude xtask --exclude polylock-manual --exclude polylock-python --exclude polylock-simulation --all-features --allow-dirty";

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn package() -> Result {
    run("packages", cargo(PACKAGE).envs([workspace::KUBERNETES_VERSION]))
}

/// Packs every package in the build folder `target`, and unpacks them in `folder`. Returns the folder of the command.
///
/// The unpacked packages form a workspace in which they stand in for the published crates. That workspace uses the
/// dependency versions of `Cargo.lock`.
pub(crate) fn unpack_all(target: &Path, folder: &Path) -> Result<PathBuf> {
    run("packages", cargo(PACKAGE).arg("--no-verify").env("CARGO_TARGET_DIR", target))?;
    fs::create_dir_all(folder)?;
    let mut manifest =
        format!("[workspace]\nresolver = \"3\"\nmembers = [\"*-{VERSION}\"]\n\n[patch.crates-io]\n");
    for name in published()? {
        let archive = target.join(format!("package/{name}-{VERSION}.crate"));
        stdout_of(
            Command::new("tar").args(["--extract", "--touch", "--file"]).arg(archive).current_dir(folder),
        )?;
        // Add no patch entry for `polylock-cli`. Nothing depends on it, so Cargo would warn of an unused patch.
        if name != "polylock-cli" {
            manifest += &format!("{name} = {{ path = \"{name}-{VERSION}\" }}\n");
        }
    }
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::copy(workspace::root().join("Cargo.lock"), folder.join("Cargo.lock"))?;
    run("the lock file of the packages", cargo("update --workspace").current_dir(folder))?;
    Ok(folder.join(format!("polylock-cli-{VERSION}")))
}

/// Returns the names of the workspace's packages, except for packages with `publish = false`.
pub(crate) fn published() -> Result<Vec<String>> {
    let metadata: Value =
        serde_json::from_str(&stdout_of(&mut cargo("metadata --no-deps --format-version 1"))?)?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata lists no packages")?;
    let published = packages.iter().filter(|package| package["publish"].is_null());
    Ok(published.filter_map(|package| package["name"].as_str()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crates_that_backends_share_are_published_and_xtask_is_not() {
        let names = published().unwrap();
        let is_published = ["lock-sql", "lock-tls", "xtask"].map(|name| names.contains(&name.into()));
        assert_eq!(is_published, [true, true, false]);
    }
}
