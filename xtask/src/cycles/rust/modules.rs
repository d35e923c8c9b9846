//! Follows the `mod` declarations of a crate, and notes what each module defines and names.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use quote::ToTokens;
use syn::{Item, ItemMod, Visibility};

use super::syntax::{self, Names, Use};
use crate::{cycles::graph::ModulePath, step::Result};

/// Returns the text of a source file.
pub(super) type Read<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

pub(super) type Modules = BTreeMap<ModulePath, Module>;

/// The contents of a module. If the module has a different file for each platform, this covers all of them.
#[derive(Default)]
pub(super) struct Module {
    /// The names of the items that the module defines.
    pub(super) items: BTreeSet<String>,
    pub(super) uses: Vec<Use>,
    /// The paths in the module's code and private `use` declarations, each with the file that contains it.
    pub(super) mentions: BTreeSet<(PathBuf, Vec<String>)>,
}

pub(super) fn load(root: &Path, read: Read<'_>) -> Result<Modules> {
    let mut loader = Loader { read, modules: Modules::new() };
    loader.file(&[], root, &root.with_file_name(""))?;
    Ok(loader.modules)
}

struct Loader<'a> {
    read: Read<'a>,
    modules: Modules,
}

impl Loader<'_> {
    /// Loads the module `path` from `file`. The files of its submodules are in `folder`.
    fn file(&mut self, path: &[String], file: &Path, folder: &Path) -> Result {
        let text = (self.read)(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let parsed = syn::parse_file(&text).map_err(|error| format!("{}: {error}", file.display()))?;
        self.items(path, file, folder, parsed.items)
    }

    fn items(&mut self, path: &[String], file: &Path, folder: &Path, items: Vec<Item>) -> Result {
        let (mut names, mut defined) = (Names::default(), Vec::new());
        for item in items.into_iter().filter(|item| !syntax::is_for_tests(item)) {
            defined.extend(syntax::defined_name(&item));
            match item {
                Item::Mod(declaration) => self.submodule(path, file, folder, declaration)?,
                Item::Use(export) if !matches!(export.vis, Visibility::Inherited) => {
                    names.uses.extend(syntax::uses(&[], &export.tree));
                }
                Item::Impl(mut block) => {
                    block.items.retain(|item| !syntax::is_for_tests(item));
                    names.scan(block.into_token_stream())?;
                }
                item => names.scan(item.into_token_stream())?,
            }
        }
        let module = self.modules.entry(path.into()).or_default();
        module.items.extend(defined);
        module.uses.extend(names.uses);
        module.mentions.extend(names.paths.into_iter().map(|path| (file.into(), path)));
        Ok(())
    }

    fn submodule(&mut self, parent: &[String], file: &Path, folder: &Path, declaration: ItemMod) -> Result {
        let name = declaration.ident.to_string();
        let (path, folder) = (syntax::joined(parent, &name), folder.join(name));
        if let Some((_, items)) = declaration.content {
            return self.items(&path, file, &folder, items);
        }
        let named_files: Vec<_> =
            declaration.attrs.iter().filter_map(|attribute| syntax::named_file(&attribute.meta)).collect();
        if named_files.is_empty() {
            let inside = folder.join("mod.rs");
            let file = if (self.read)(&inside).is_ok() { inside } else { folder.with_extension("rs") };
            return self.file(&path, &file, &folder);
        }
        for named in named_files {
            let file = file.with_file_name(named);
            self.file(&path, &file, &file.with_file_name(""))?;
        }
        Ok(())
    }
}
