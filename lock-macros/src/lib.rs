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
use quote::{quote, quote_spanned};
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

/// The attribute's arguments: `"NAME", ttl = "DURATION", wait = "DURATION", locks = EXPRESSION, guard = IDENTIFIER`.
struct Arguments {
    name: LitStr,
    ttl: Option<TokenStream>,
    wait: Option<TokenStream>,
    locks: Expr,
    guard: Option<Ident>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let name = input.parse().map_err(|error| {
            Error::new(error.span(), "expected the name of the lock, such as \"orders/{id}\"")
        })?;
        let mut arguments = Self { name, ttl: None, wait: None, locks: parse_quote!(locks), guard: None };
        while !input.is_empty() {
            input.parse::<Token![,]>()?;
            if input.is_empty() {
                break;
            }
            let key: Ident = input.parse()?;
            input.parse::<Token![=]>()?;
            match key.to_string().as_str() {
                "ttl" => arguments.ttl = Some(duration(input)?),
                "wait" => arguments.wait = Some(duration(input)?),
                "locks" => arguments.locks = input.parse()?,
                "guard" => arguments.guard = Some(input.parse()?),
                _ => return Err(Error::new(key.span(), "expected `ttl`, `wait`, `locks` or `guard`")),
            }
        }
        Ok(arguments)
    }
}

/// Parses a duration, and returns an expression for it.
fn duration(input: ParseStream<'_>) -> Result<TokenStream> {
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
    let Arguments { name, ttl, wait, locks, guard } = arguments;
    let hidden = Span::mixed_site();
    let ttl = ttl.map(|ttl| quote!(.with_ttl(#ttl)?));
    let acquire = match wait {
        Some(wait) => {
            quote_spanned!(hidden=> lock.acquire_within(#wait).await?.ok_or_else(|| ::polylock::__locked::busy(&lock))?)
        }
        None => quote_spanned!(hidden=> lock.acquire().await?),
    };
    // The hygienic span hides the generated variables from the function's body, which may use the same names.
    let guard = guard.map(|guard| quote_spanned!(hidden=> let #guard = held;));
    let (ok, err) = (quote!(::std::result::Result::Ok), quote!(::std::result::Result::Err));
    quote_spanned! {hidden=>
        {
            let lock = (#locks).lock(::std::format!(#name))?#ttl;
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
                        #err(value) => return #ok(value),
                    },
                    #err(error) => match ::polylock::__locked::Returned(error).keep() {
                        #ok(kept) => #err(kept),
                        #err(error) => return #err(error),
                    },
                }
            };
            // The release must not change the result of the finished work.
            ::polylock::__locked::release_or_warn(guard).await;
            match kept {
                #ok(value) => #ok(value.into_inner()),
                #err(error) => #err(error.into_inner()),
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
            (quote!("a", lease = "10s"), "expected `ttl`, `wait`, `locks` or `guard`"),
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
