//! Applies patches to a copy of the source tree, so that your checkout never contains a broken lock.
//!
//! A patch starts with the line `# CASE`, the case of the crate's conformance suite that must fail. A case of
//! another test program is written `# PROGRAM CASE`. With a line `# soak BACKEND SEED`, a soak must find it, too.
//! `# simulation` in the place of a case means the fixed seeds of the simulation.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::trial::{Fault, Mutant, Patched, SIMULATION, SOAK};
use crate::{
    step::{Result, shown, stdout_of},
    workspace,
};

/// Checks that every patch still applies, without changing a file. The error lists each patch that does not apply.
pub(crate) fn check_patches() -> Result {
    let mut failures = String::new();
    for (.., patch) in files()? {
        let mut git = Command::new("git");
        git.args(["apply", "--check", "--whitespace=nowarn"]).arg(patch).current_dir(workspace::root());
        failures.extend(stdout_of(&mut git).err().map(|error| error.to_string()));
    }
    if failures.is_empty() { Ok(()) } else { Err(format!("update these patches:\n{failures}").into()) }
}

/// Returns a mutant for each patch, to be caught by its case.
pub(crate) fn mutants() -> Result<Vec<Mutant>> {
    let mut mutants = Vec::new();
    for Patch { package, name, text, fault } in patches()? {
        let first = text.lines().next().and_then(|line| line.strip_prefix("# "));
        let first = first.ok_or_else(|| format!("{package}: {name} does not start with # CASE"))?.trim();
        if first == SIMULATION {
            mutants.push(for_simulation(package, name, fault));
            continue;
        }
        let (target, case) = first.split_once(' ').unwrap_or(("conformance", first));
        let (target, case) = (target.into(), case.into());
        mutants.push(Mutant { kind: "patch", package, name, target, case, fault });
    }
    Ok(mutants)
}

/// Returns a mutant for each patch that names a soak, to be caught by that soak.
pub(crate) fn soaks() -> Result<Vec<Mutant>> {
    let mut mutants = Vec::new();
    for Patch { name, text, fault, .. } in patches()? {
        let Some((backend, seed)) = soak(&text) else { continue };
        let package = if backend == "memory" { "lock-core".into() } else { format!("lock-{backend}") };
        let (target, case) = ("conformance".into(), seed.into());
        mutants.push(Mutant { kind: SOAK, package, name, target, case, fault });
    }
    Ok(mutants)
}

/// Returns a mutant for each patch of the simulated crates, to be caught by the simulation.
pub(crate) fn simulated() -> Result<Vec<Mutant>> {
    let patches =
        patches()?.into_iter().filter(|patch| ["lock-core", "lock-document"].contains(&&*patch.package));
    Ok(patches.map(|Patch { package, name, fault, .. }| for_simulation(package, name, fault)).collect())
}

fn for_simulation(package: String, name: String, fault: Fault) -> Mutant {
    Mutant {
        kind: SIMULATION,
        package,
        name,
        target: SIMULATION.into(),
        case: "the fixed seeds".into(),
        fault,
    }
}

/// Returns the backend and the seed from a patch's `# soak` line.
fn soak(text: &str) -> Option<(&str, &str)> {
    let mut head = text.lines().take_while(|line| line.starts_with('#'));
    head.find_map(|line| line.strip_prefix("# soak "))?.trim().split_once(' ')
}

struct Patch {
    package: String,
    name: String,
    text: String,
    fault: Fault,
}

fn patches() -> Result<Vec<Patch>> {
    let mut patches = Vec::new();
    let output = workspace::output()?.join("../mutants");
    let tree = output.join("tree");
    workspace::copy_tree(&tree)?;
    for (package, name, patch) in files()? {
        let text = fs::read_to_string(&patch)?;
        let (tree, output) = (tree.clone(), output.join("target"));
        let patched = apply(&tree, &patch, &text)?;
        patches.push(Patch { package, name, text, fault: Fault::Patch { tree, output, patched } });
    }
    Ok(patches)
}

/// Returns the package, the name and the path of each patch.
fn files() -> Result<Vec<(String, String, PathBuf)>> {
    let mut files = Vec::new();
    for package in workspace::fixtures()? {
        let folder = workspace::root().join(&package).join("mutants");
        if folder.is_dir() {
            for name in workspace::names(&folder, "patch")? {
                let patch = folder.join(&name).with_extension("patch");
                files.push((package.clone(), name, patch));
            }
        }
    }
    Ok(files)
}

/// Returns the contents of a patch's files before and after applying it, and restores the tree.
fn apply(tree: &Path, patch: &Path, text: &str) -> Result<Vec<Patched>> {
    let paths = text.lines().filter_map(|line| line.strip_prefix("+++ b/"));
    let paths: Vec<PathBuf> = paths.map(|path| tree.join(path.trim())).collect();
    let read = |paths: &[PathBuf]| paths.iter().map(fs::read_to_string).collect::<std::io::Result<Vec<_>>>();
    let sound = read(&paths).map_err(|e| format!("{}: {e}", patch.display()))?;
    let mut git = Command::new("git");
    // Hide the repository that encloses the copy. Otherwise git would resolve the patch's paths from that repository's
    // root.
    git.env("GIT_CEILING_DIRECTORIES", tree.parent().unwrap_or(tree)).current_dir(tree);
    let applied = git.args(["apply", "--whitespace=nowarn"]).arg(patch).output()?;
    if !applied.status.success() {
        let text = String::from_utf8_lossy(&applied.stderr);
        return Err(format!("{} no longer applies; renew it:\n{text}", shown(&git)).into());
    }
    let faulty = read(&paths)?;
    for (path, sound) in paths.iter().zip(&sound) {
        fs::write(path, sound)?;
    }
    let pairs = paths.into_iter().zip(sound.into_iter().zip(faulty));
    Ok(pairs.map(|(path, (sound, faulty))| Patched { path, sound, faulty }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_may_name_a_soak() {
        let text = "# recovery::case\n# soak redis 7\n# What it does.\n--- a/x\n";
        assert_eq!(soak(text), Some(("redis", "7")));
        assert_eq!(soak("# recovery::case\n# What it does.\n--- a/x\n# soak redis 7\n"), None);
    }
}
