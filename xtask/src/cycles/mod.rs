//! Checks that the modules of each crate, and of the Python package, import each other in one direction only.
//!
//! - Sibling modules must not import each other, directly or through other siblings. A module includes its submodules,
//!   so two folders are in a cycle if each has a file that imports from the other.
//! - A module and its own submodules may use each other, for example to split an `impl` over several files.
//! - An import counts for the module that defines the item. A re-export is followed, and is not itself an import.
//! - Unit tests and links in the documentation do not count.

mod graph;
mod python;
mod rust;
#[cfg(test)]
mod tests;

use std::{fs, path::Path};

use self::graph::Cycle;
use crate::{step::Result, workspace};

/// The cycles that cannot be removed without breaking the public API.
const ALLOWED: &[Allowed] = &[];

const PYTHON_PACKAGE: &str = "python/polylock";

const ADVICE: &str = "Move what these modules share into a module that imports none of them, or merge them. If the public \
                      API requires a cycle, add it to ALLOWED in xtask/src/cycles/mod.rs.";

struct Allowed {
    /// The name of the cycle, as the check prints it. The name lists every module, so no module can join the cycle
    /// unnoticed.
    cycle: &'static str,
    reason: &'static str,
}

/// Checks the workspace in the folder `root`.
pub(crate) fn check(root: &Path) -> Result {
    let read = |path: &Path| fs::read_to_string(root.join(path));
    let mut cycles = Vec::new();
    for file in workspace::crate_roots(root)? {
        cycles.extend(graph::cycles(file.parent().unwrap_or(&file), &rust::imports(&file, &read)?));
    }
    let package = Path::new(PYTHON_PACKAGE);
    let mut imports = Vec::new();
    for module in workspace::names(&root.join(package), "py")? {
        let file = package.join(&module).with_extension("py");
        imports.extend(python::imports(&module, &file, &read(&file)?));
    }
    cycles.extend(graph::cycles(package, &imports));
    judge(&cycles, ALLOWED)
}

fn judge(cycles: &[Cycle], allowed: &[Allowed]) -> Result {
    let forbidden = cycles.iter().filter(|cycle| allowed.iter().all(|entry| entry.cycle != cycle.name));
    let mut problems: Vec<_> = forbidden.map(Cycle::to_string).collect();
    if !problems.is_empty() {
        problems.push(ADVICE.into());
    }
    for Allowed { cycle, reason } in allowed {
        if cycles.iter().all(|found| found.name != *cycle) {
            problems
                .push(format!("There is no cycle \"{cycle}\". Remove it from ALLOWED, which says: {reason}"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n\n").into()) }
}
