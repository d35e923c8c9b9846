//! Recognises an async method that `#[async_trait]` has already rewritten to return a boxed future.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    Block, Expr, GenericArgument, Local, Pat, Path, PathArguments, ReturnType, Stmt, Type, TypeParamBound,
};

/// Returns the `T` of `-> Pin<Box<dyn Future<Output = T>>>`.
pub(crate) fn output(returned: &ReturnType) -> Option<&Type> {
    let ReturnType::Type(_, pinned) = returned else { return None };
    let Type::TraitObject(future) = inside("Box", inside("Pin", pinned)?)? else { return None };
    future.bounds.iter().find_map(|bound| match bound {
        TypeParamBound::Trait(bound) => first_argument("Future", &bound.path),
        _ => None,
    })
}

/// Returns the inner block of `{ Box::pin(async move { … }) }`.
pub(crate) fn body(block: &Block) -> Option<TokenStream> {
    let [Stmt::Expr(Expr::Call(call), None)] = block.stmts.as_slice() else { return None };
    let (Expr::Path(function), Expr::Async(future)) = (&*call.func, call.args.first()?) else { return None };
    let statements = future.block.stmts.iter().map(|statement| {
        // Allow unused variables in the bindings that `#[async_trait]` adds for parameters, because a parameter may be
        // used only in the lock's name.
        let allow = rebinds_a_parameter(statement).then(|| quote!(#[allow(unused_variables)]));
        quote!(#allow #statement)
    });
    (function.path.segments.last()?.ident == "pin").then(|| quote!({ #(#statements)* }))
}

/// Returns `true` if the statement rebinds a variable under the same name, as in `let id = id;`.
fn rebinds_a_parameter(statement: &Stmt) -> bool {
    let Stmt::Local(Local { pat: Pat::Ident(name), init: Some(init), .. }) = statement else { return false };
    matches!(&*init.expr, Expr::Path(value) if value.path.is_ident(&name.ident))
}

fn inside<'a>(name: &str, wrapper: &'a Type) -> Option<&'a Type> {
    let Type::Path(wrapper) = wrapper else { return None };
    first_argument(name, &wrapper.path)
}

/// Returns the `T` of `name<T>` or `name<Output = T>`.
fn first_argument<'a>(name: &str, path: &'a Path) -> Option<&'a Type> {
    let last = path.segments.last().filter(|last| last.ident == name)?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(argument) => Some(argument),
        GenericArgument::AssocType(argument) => Some(&argument.ty),
        _ => None,
    }
}
