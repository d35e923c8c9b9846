//! Finds the cycles among sibling modules, whatever their language.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
};

/// The names that lead from the root of a crate to a module.
pub(super) type ModulePath = Vec<String>;

pub(super) struct Import {
    /// The file that contains the import.
    pub(super) file: PathBuf,
    pub(super) from: ModulePath,
    /// The module that defines the item.
    pub(super) to: ModulePath,
    pub(super) item: String,
}

/// Sibling modules that all depend on each other.
pub(super) struct Cycle {
    /// The folder and the modules, such as `lock-core/src: error, name`.
    pub(super) name: String,
    /// One line for each module that imports another.
    imports: Vec<String>,
}

/// The imports among the children of one module, by the importing and the imported child.
type Siblings<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a Import>>;

/// Returns the cycles of the crate or package whose source is in `folder`.
pub(super) fn cycles(folder: &Path, imports: &[Import]) -> Vec<Cycle> {
    let mut parents = BTreeMap::<&[String], Siblings<'_>>::new();
    for import in imports {
        let Import { from, to, .. } = import;
        // Find the siblings at which the two paths diverge. There are none if one module contains the other.
        if let Some(depth) = from.iter().zip(to).position(|(from, to)| from != to) {
            let siblings = parents.entry(&from[..depth]).or_default();
            siblings.entry((&from[depth], &to[depth])).or_default().push(import);
        }
    }
    let mut cycles = Vec::new();
    for (parent, siblings) in parents {
        let folder = parent.iter().fold(folder.to_owned(), |folder, name| folder.join(name));
        let groups: BTreeSet<_> = siblings.keys().map(|(module, _)| cycle_of(module, &siblings)).collect();
        for modules in groups.into_iter().filter(|modules| !modules.is_empty()) {
            let within =
                siblings.iter().filter(|((from, to), _)| modules.contains(from) && modules.contains(to));
            let lines =
                within.map(|((from, to), imports)| format!("{from} -> {to}: {}", describe(&folder, imports)));
            let name = format!("{}: {}", folder.display(), modules.join(", "));
            cycles.push(Cycle { name, imports: lines.collect() });
        }
    }
    cycles
}

/// Returns the modules that `module` depends on and that depend on it in turn.
fn cycle_of<'a>(module: &'a str, siblings: &Siblings<'a>) -> Vec<&'a str> {
    let leads_back = |other: &&'a str| dependencies(other, siblings).contains(module);
    dependencies(module, siblings).into_iter().filter(leads_back).collect()
}

/// Returns the siblings that `module` imports, directly or through others.
fn dependencies<'a>(module: &'a str, siblings: &Siblings<'a>) -> BTreeSet<&'a str> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![module]);
    while let Some(next) = pending.pop() {
        for &(from, to) in siblings.keys() {
            if from == next && found.insert(to) {
                pending.push(to);
            }
        }
    }
    found
}

fn describe(folder: &Path, imports: &[&Import]) -> String {
    let mut files = BTreeMap::<_, BTreeSet<&str>>::new();
    for Import { file, item, .. } in imports {
        files.entry(file.strip_prefix(folder).unwrap_or(file)).or_default().insert(item);
    }
    let uses = |(file, items): (&Path, _)| {
        format!("{} uses {}", file.display(), Vec::<&str>::from_iter(items).join(", "))
    };
    files.into_iter().map(uses).collect::<Vec<_>>().join("; ")
}

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "import cycle in {}\n    {}", self.name, self.imports.join("\n    "))
    }
}
