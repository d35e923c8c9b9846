//! Reads the imports of a Python module. The package is flat, and imports its own modules by relative names.

use std::path::Path;

use super::graph::Import;

/// Returns the module's imports, including imports inside functions and imports that only the type checker follows.
pub(super) fn imports(module: &str, file: &Path, source: &str) -> Vec<Import> {
    let mut imports = Vec::new();
    let mut lines = source.lines().map(|line| line.split('#').next().unwrap_or(line).trim());
    while let Some(line) = lines.next() {
        let Some((origin, items)) = line.strip_prefix("from .").and_then(|rest| rest.split_once(" import "))
        else {
            continue;
        };
        // Read up to the closing parenthesis, because `ruff format` puts each name of a long list on its own line.
        let items: String = if items == "(" {
            lines.by_ref().take_while(|line| *line != ")").collect()
        } else {
            items.into()
        };
        for item in items.split(',').filter_map(|item| item.split_whitespace().next()) {
            let to = if origin.is_empty() { item } else { origin };
            imports.push(Import {
                file: file.into(),
                from: vec![module.into()],
                to: vec![to.into()],
                item: item.into(),
            });
        }
    }
    imports
}
