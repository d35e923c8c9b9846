//! Finds the module that defines each item that a Rust module names.
//!
//! This needs no build, and covers all features and platforms at once. It cannot see a method call, which names no module.

mod modules;
mod syntax;

use std::path::Path;

use self::modules::{Modules, Read};
use super::graph::{Import, ModulePath};
use crate::step::Result;

/// Returns the imports between the modules of the crate that begins in the file `root`.
pub(super) fn imports(root: &Path, read: Read<'_>) -> Result<Vec<Import>> {
    let modules = modules::load(root, read)?;
    let mut resolver = Resolver { modules: &modules, in_progress: Vec::new() };
    let mut imports = Vec::new();
    for (from, module) in &modules {
        for (file, path) in &module.mentions {
            // Count only paths to items. A path to a module is not an import, because the module's items may all be
            // re-exports.
            for target in resolver.path(from, path) {
                if let Target::Item(to, item) = target {
                    imports.push(Import { file: file.clone(), from: from.clone(), to, item });
                }
            }
        }
    }
    Ok(imports)
}

enum Target {
    Module(ModulePath),
    /// The module that defines an item, and the item's name.
    Item(ModulePath, String),
}

struct Resolver<'a> {
    modules: &'a Modules,
    /// The names that are being looked up. Tracking them keeps globs and `use name::name` from causing endless
    /// recursion.
    in_progress: Vec<(ModulePath, String)>,
}

impl Resolver<'_> {
    /// Resolves a path in the module `scope`. The result is empty for an item of another crate. It can contain several
    /// targets because of `cfg`, or because a function has the same name as a module.
    fn path(&mut self, scope: &[String], path: &[String]) -> Vec<Target> {
        let mut targets = vec![Target::Module(scope.into())];
        for name in path {
            let step = |target| match target {
                Target::Module(module) => self.name(module, name),
                // Stop at a type or trait, because the rest of the path is a variant or an associated item. A path
                // cannot continue after a function.
                Target::Item(_, ref item) if item.starts_with(char::is_uppercase) => vec![target],
                Target::Item(..) => Vec::new(),
            };
            targets = targets.into_iter().flat_map(step).collect();
        }
        targets
    }

    fn name(&mut self, mut scope: ModulePath, name: &str) -> Vec<Target> {
        match name {
            "crate" => scope.clear(),
            "super" => _ = scope.pop(),
            "self" => {}
            _ => return self.member(scope, name.into()),
        }
        vec![Target::Module(scope)]
    }

    fn member(&mut self, scope: ModulePath, name: String) -> Vec<Target> {
        let module = &self.modules[&scope];
        let mut targets = Vec::new();
        let child = syntax::joined(&scope, &name);
        if self.modules.contains_key(&child) {
            targets.push(Target::Module(child));
        }
        if module.items.contains(&name) {
            targets.push(Target::Item(scope.clone(), name.clone()));
        }
        let lookup = (scope.clone(), name.clone());
        if self.in_progress.contains(&lookup) {
            return targets;
        }
        let bound_to = |name: &str| {
            Vec::from_iter(module.uses.iter().filter(|used| used.name == name).map(|used| used.path.clone()))
        };
        let mut paths = bound_to(&name);
        if targets.is_empty() && paths.is_empty() {
            paths = bound_to(syntax::GLOB).iter().map(|path| syntax::joined(path, &name)).collect();
        }
        self.in_progress.push(lookup);
        targets.extend(paths.iter().flat_map(|path| self.path(&scope, path)));
        self.in_progress.pop();
        targets
    }
}
