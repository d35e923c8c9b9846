//! The attribute [`macro@locked`], which holds a distributed lock while an async function runs.
//!
//! The generated code refers to the crate `polylock`, so depend on that crate and enable its feature `macros`. The
//! documentation of `polylock::locked` describes all arguments.
//!
//! ```ignore
//! #[polylock::locked("orders/{id}", wait = "5s", guard = order)]
//! async fn charge(locks: &polylock::Locks, id: u64) -> polylock::Result<()> {
//!     println!("charging {id}, token {}", order.fencing_token());
//!     Ok(())
//! }
//! ```
//!
//! Here, `charge(&locks, 42)` waits up to five seconds for the lock `orders/42`, and then runs its body with the lock's
//! guard in the variable `order`. If the lock stays busy, the function returns an error instead.

mod boxed;

use std::time::Duration;

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{
    Error, Expr, Ident, ItemFn, LitStr, Result, ReturnType, Token, Type,
    parse::{Parse, ParseStream},
    parse_quote,
};

/// Runs an async function while it holds a lock. See the documentation of `polylock::locked`.
#[proc_macro_attribute]
pub fn locked(
    attribute: proc_macro::TokenStream,
    function: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    expand(attribute.into(), function.into()).unwrap_or_else(Error::into_compile_error).into()
}

/// The attribute's arguments: a format string for the name, its arguments, and options such as `wait = "5s"`.
struct Arguments {
    name: LitStr,
    name_arguments: Vec<Expr>,
    /// The calls that change the lock's options, such as `.with_ttl(…)?`.
    options: TokenStream,
    wait: Option<TokenStream>,
    locks: Expr,
    guard: Option<Ident>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let name = input.parse().map_err(|error| {
            Error::new(error.span(), "expected the name of the lock, such as \"orders/{id}\"")
        })?;
        let (name_arguments, options, locks) = (Vec::new(), TokenStream::new(), parse_quote!(locks));
        let mut arguments = Self { name, name_arguments, options, wait: None, locks, guard: None };
        while !input.is_empty() {
            input.parse::<Token![,]>()?;
            if input.is_empty() {
                break;
            }
            if !(input.peek(Ident) && input.peek2(Token![=])) || input.peek2(Token![==]) {
                arguments.name_arguments.push(input.parse()?);
                continue;
            }
            let key: Ident = input.parse()?;
            input.parse::<Token![=]>()?;
            match key.to_string().as_str() {
                "ttl" | "max_hold" => {
                    let (setter, duration) = (format_ident!("with_{key}"), duration(input)?);
                    arguments.options.extend(quote!(.#setter(#duration)?));
                }
                "wait" => arguments.wait = Some(duration(input)?),
                "locks" => arguments.locks = input.parse()?,
                "guard" => arguments.guard = Some(input.parse()?),
                _ => {
                    return Err(Error::new(
                        key.span(),
                        "expected `ttl`, `max_hold`, `wait`, `locks` or `guard`",
                    ));
                }
            }
        }
        Ok(arguments)
    }
}

/// Parses a duration in a string, or any other expression of the type `Duration`.
fn duration(input: ParseStream<'_>) -> Result<TokenStream> {
    if !input.peek(LitStr) {
        return input.parse().map(|expression: Expr| quote!(#expression));
    }
    let text: LitStr = input.parse()?;
    let duration = humantime::parse_duration(&text.value())
        .map_err(|_| Error::new(text.span(), "expected a duration, such as \"10s\""))?;
    if text.value().split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(Error::new(text.span(), "the unit `M` is ambiguous; write `min` or `months`"));
    }
    Ok(constant(duration))
}

fn expand(attribute: TokenStream, function: TokenStream) -> Result<TokenStream> {
    let arguments = syn::parse2(attribute)?;
    let ItemFn { attrs, vis, sig, block, .. } = syn::parse2(function)?;
    let (output, block) = match &sig.output {
        ReturnType::Type(_, output) if sig.asyncness.is_some() => (Some(&**output), quote!(#block)),
        ReturnType::Default if sig.asyncness.is_some() => (None, quote!(#block)),
        returned => match boxed::output(returned).zip(boxed::body(&block)) {
            Some((output, block)) => (Some(output), block),
            None => {
                return Err(Error::new_spanned(sig.fn_token, "only an async function can wait for a lock"));
            }
        },
    };
    // Reject a tuple too, because `#[async_trait]` writes `()` for a function that returns nothing.
    let Some(output) = output.filter(|output| !matches!(output, Type::Tuple(_))) else {
        let text = "the function must return a `Result`, because the lock can be lost";
        return Err(Error::new_spanned(&sig.ident, text));
    };
    let body = under_lock(arguments, output, &block);
    Ok(match sig.asyncness {
        Some(_) => quote!(#(#attrs)* #vis #sig #body),
        None => quote!(#(#attrs)* #vis #sig { ::std::boxed::Box::pin(async move #body) }),
    })
}

/// Returns a block that runs `block` while it holds the lock.
fn under_lock(arguments: Arguments, output: &Type, block: &TokenStream) -> TokenStream {
    let Arguments { name, name_arguments, options, wait, locks, guard } = arguments;
    let hidden = Span::mixed_site();
    let acquire = match wait {
        // Evaluate the timeout first, so that no temporary value of its expression is kept during the wait.
        Some(wait) => quote_spanned!(hidden=> { let wait = #wait; lock.acquire_within(wait).await? }),
        None => quote_spanned!(hidden=> lock.acquire().await?),
    };
    // The hygienic span hides the generated variables from the function's body, which may use the same names.
    let guard = guard.map(|guard| quote_spanned!(hidden=> let #guard = held;));
    let (ok, err) = (quote!(::std::result::Result::Ok), quote!(::std::result::Result::Err));
    quote_spanned! {hidden=>
        {
            let lock = (#locks).lock(::std::format!(#name #(, #name_arguments)*))?#options;
            let guard = #acquire;
            let held = &guard;
            #[allow(unused_braces)]
            let work = async move {
                // This branch never runs. It only tells the compiler the block's return type.
                if let ::std::option::Option::Some(output) = ::std::option::Option::None::<#output> {
                    return output;
                }
                #guard
                #block
            };
            let kept = {
                #[allow(unused_imports)]
                use ::polylock::__locked::NotSend as _;
                let output: #output =
                    ::polylock::__locked::run_enclosed(&guard, work).await.map_err(::polylock::Error::from)?;
                match output {
                    #ok(value) => match ::polylock::__locked::Returned(value).keep() {
                        #ok(kept) => #ok(kept),
                        #err(value) => {
                            guard.ensure(::std::time::Duration::ZERO)?;
                            return #ok(value);
                        }
                    },
                    #err(error) => match ::polylock::__locked::Returned(error).keep() {
                        #ok(kept) => #err(kept),
                        #err(error) => return #err(error),
                    },
                }
            };
            match kept {
                #ok(value) => {
                    ::polylock::__locked::release_after_work(guard).await?;
                    #ok(value.into_inner())
                }
                #err(error) => {
                    ::polylock::__locked::release_or_warn(guard).await;
                    #err(error.into_inner())
                }
            }
        }
    }
}

/// Returns an expression that constructs this duration.
fn constant(duration: Duration) -> TokenStream {
    let (seconds, nanoseconds) = (duration.as_secs(), duration.subsec_nanos());
    quote!(::std::time::Duration::new(#seconds, #nanoseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_explained() {
        let function = quote!(
            async fn charge(locks: &Locks) -> Result<()> {
                Ok(())
            }
        );
        assert!(expand(quote!("a", ttl = "10s", wait = "1m", guard = order,), function.clone()).is_ok());
        assert!(
            expand(quote!("a", wait = "5M"), function.clone()).unwrap_err().to_string().contains("`min`")
        );
        for (attribute, expected) in [
            (quote!(), "expected the name of the lock"),
            (quote!(orders), "expected the name of the lock"),
            (quote!("a", ttl = "soon"), "expected a duration"),
            (quote!("a", lease = "10s"), "expected `ttl`, `max_hold`, `wait`, `locks` or `guard`"),
        ] {
            let error = expand(attribute, function.clone()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        for (function, expected) in [
            (
                quote!(
                    fn charge(locks: &Locks) -> Result<()> {
                        Ok(())
                    }
                ),
                "only an async function",
            ),
            (
                quote!(
                    async fn charge(locks: &Locks) {}
                ),
                "must return a `Result`",
            ),
            (
                quote!(
                    fn charge(&self) -> Pin<Box<dyn Future<Output = ()>>> {
                        Box::pin(async move {})
                    }
                ),
                "must return a `Result`",
            ),
            (
                quote!(
                    fn charge(&self) -> Pin<Box<dyn Future<Output = Result<()>>>> {
                        would_run_without_the_lock();
                        Box::pin(async move { Ok(()) })
                    }
                ),
                "only an async function",
            ),
        ] {
            let error = expand(quote!("a"), function).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
