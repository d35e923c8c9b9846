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

const PYTHON_PACKAGE: &str = "python/polylock";

const ADVICE: &str = "Move what these modules share into a module that imports none of them, or merge them.";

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
    judge(&cycles)
}

fn judge(cycles: &[Cycle]) -> Result {
    let problems: String = cycles.iter().map(|cycle| format!("{cycle}\n\n")).collect();
    if cycles.is_empty() { Ok(()) } else { Err((problems + ADVICE).into()) }
}
