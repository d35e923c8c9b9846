//! Assertions for cases. Unlike the standard macros, they say which value was expected and which was seen.

use std::panic::{Location, resume_unwind};

/// Fails the case unless the condition holds. The optional message says what was seen.
macro_rules! expect {
    ($condition:expr $(, $($message:tt)*)?) => {{
        let holds: bool = $condition;
        if !holds {
            $crate::expect::fail(concat!("`", stringify!($condition), "` to be true"), "false", context!($($($message)*)?));
        }
    }};
}

/// Fails the case unless the observed value, which comes first, equals the expected value.
macro_rules! expect_eq {
    ($seen:expr, $expected:expr $(, $($message:tt)*)?) => {
        compare!($seen, PartialEq::eq, "", $expected, $($($message)*)?)
    };
}

/// Fails the case unless the observed value, which comes first, is greater than the bound.
macro_rules! expect_above {
    ($seen:expr, $bound:expr $(, $($message:tt)*)?) => {
        compare!($seen, PartialOrd::gt, "more than ", $bound, $($($message)*)?)
    };
}

/// Fails the case unless the value matches the pattern.
macro_rules! expect_match {
    ($seen:expr, $pattern:pat $(, $($message:tt)*)?) => {
        match $seen {
            $pattern => {}
            seen => $crate::expect::fail(
                concat!("`", stringify!($seen), "` to be ", stringify!($pattern)),
                &format!("{seen:?}"),
                context!($($($message)*)?),
            ),
        }
    };
}

/// Returns a failure unless the condition holds. Unlike `expect!`, this lets the caller add to the message or excuse it.
///
/// The arguments are the condition, the value that was seen, and a description of what was expected.
macro_rules! ensure {
    ($condition:expr, $seen:expr, $($expected:tt)+) => {
        if !$condition {
            return Err($crate::failure::Failure::new(format!("expected {}", format_args!($($expected)+))).but(&$seen));
        }
    };
}

macro_rules! compare {
    ($seen:expr, $relation:path, $words:literal, $expected:expr, $($message:tt)*) => {
        match (&$seen, &$expected) {
            (seen, expected) => {
                if !$relation(seen, expected) {
                    let expected = format!("`{}` to be {}{expected:?}", stringify!($seen), $words);
                    $crate::expect::fail(&expected, &format!("{seen:?}"), context!($($message)*));
                }
            }
        }
    };
}

macro_rules! context {
    () => { "" };
    ($($message:tt)+) => { &format!("{}: ", format_args!($($message)+)) };
}

/// Fails the case by unwinding. This bypasses the panic hook, because the failure belongs in the report and should not
/// be printed as a crash.
#[track_caller]
pub(crate) fn fail(expected: &str, seen: &str, context: &str) -> ! {
    let text = format!("{context}expected {expected}, but saw {seen} (at {})", Location::caller());
    tracing::error!("{text}");
    resume_unwind(Box::new(text))
}
