//! Reads names, paths and attributes from syn's syntax tree.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    Attribute, Ident, Item, ItemUse, LitStr, Meta, Token, UseTree,
    ext::IdentExt,
    parse::{ParseStream, Parser},
    punctuated::Punctuated,
};

/// The name of a [`Use`] that imports everything from its path.
pub(super) const GLOB: &str = "*";

/// One name that a `use` declaration brings into scope.
pub(super) struct Use {
    pub(super) name: String,
    pub(super) path: Vec<String>,
}

/// What a piece of code refers to.
#[derive(Default)]
pub(super) struct Names {
    pub(super) uses: Vec<Use>,
    pub(super) paths: Vec<Vec<String>>,
}

impl Names {
    /// Adds the names in `code`. This method reads raw tokens, because a syn visitor would skip the arguments of macros
    /// and attributes.
    pub(super) fn scan(&mut self, code: TokenStream) -> syn::Result<()> {
        let scan_all = |input: ParseStream<'_>| {
            while !input.is_empty() {
                self.scan_next(input)?;
            }
            Ok(())
        };
        scan_all.parse2(code)
    }

    fn scan_next(&mut self, input: ParseStream<'_>) -> syn::Result<()> {
        if input.peek(Token![use]) && input.fork().parse::<ItemUse>().is_ok() {
            let uses = uses(&[], &input.parse::<ItemUse>()?.tree);
            self.paths.extend(uses.iter().map(|used| used.path.clone()));
            self.uses.extend(uses);
        } else if input.peek(Ident::peek_any) {
            self.paths.push(path(input)?);
        } else if input.peek(Token![..]) {
            input.parse::<Token![..]>()?;
        } else if input.parse::<Option<Token![.]>>()?.is_some()
            || input.parse::<Option<Token![::]>>()?.is_some()
        {
            // Skip the path after `.` or a leading `::`, because it names a field, a method or another crate.
            path(input)?;
        } else if let TokenTree::Group(group) = input.parse()? {
            self.scan(group.stream())?;
        }
        Ok(())
    }
}

/// Reads a path up to its generic arguments.
fn path(input: ParseStream<'_>) -> syn::Result<Vec<String>> {
    let mut path = Vec::new();
    while input.peek(Ident::peek_any) {
        path.push(Ident::parse_any(input)?.to_string());
        if input.parse::<Option<Token![::]>>()?.is_none() {
            break;
        }
    }
    Ok(path)
}

pub(super) fn joined(path: &[String], name: &impl ToString) -> Vec<String> {
    [path, &[name.to_string()]].concat()
}

/// Flattens the part of a `use` declaration that follows `prefix`.
pub(super) fn uses(prefix: &[String], tree: &UseTree) -> Vec<Use> {
    let (name, path) = match tree {
        UseTree::Path(path) => return uses(&joined(prefix, &path.ident), &path.tree),
        UseTree::Group(group) => return group.items.iter().flat_map(|tree| uses(prefix, tree)).collect(),
        UseTree::Name(name) if name.ident == "self" => {
            (prefix.last().cloned().unwrap_or_default(), prefix.into())
        }
        UseTree::Name(name) => (name.ident.to_string(), joined(prefix, &name.ident)),
        UseTree::Rename(name) => (name.rename.to_string(), joined(prefix, &name.ident)),
        UseTree::Glob(_) => (GLOB.into(), prefix.into()),
    };
    vec![Use { name, path }]
}

pub(super) fn defined_name(item: &Item) -> Option<String> {
    let name = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Macro(item) => item.ident.as_ref()?,
        Item::Static(item) => &item.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        _ => return None,
    };
    (name != "_").then(|| name.to_string())
}

/// Returns `true` if the item has `#[cfg(test)]` or `#[cfg(all(test, …))]`.
pub(super) fn is_for_tests(item: &impl ToTokens) -> bool {
    fn needs_test(condition: &Meta) -> bool {
        condition.path().is_ident("test") || arguments(condition, "all").iter().any(needs_test)
    }
    let attributes = |input: ParseStream<'_>| {
        let attributes = Attribute::parse_outer(input)?;
        input.parse::<TokenStream>().map(|_| attributes)
    };
    let attributes = attributes.parse2(item.to_token_stream()).unwrap_or_default();
    attributes.iter().any(|attribute| arguments(&attribute.meta, "cfg").iter().any(needs_test))
}

/// Returns the file of `#[path = "…"]`, also inside `cfg_attr`.
pub(super) fn named_file(attribute: &Meta) -> Option<String> {
    match attribute {
        Meta::NameValue(pair) if pair.path.is_ident("path") => {
            Some(syn::parse2::<LitStr>(pair.value.to_token_stream()).ok()?.value())
        }
        _ => arguments(attribute, "cfg_attr").iter().find_map(named_file),
    }
}

/// Returns the arguments of `name(…)`, or none if `meta` is something else.
fn arguments(meta: &Meta, name: &str) -> Punctuated<Meta, Token![,]> {
    let list = meta.require_list().ok().filter(|list| list.path.is_ident(name));
    list.and_then(|list| list.parse_args_with(Punctuated::parse_terminated).ok()).unwrap_or_default()
}
