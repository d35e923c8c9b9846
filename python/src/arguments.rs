//! Converts Python arguments to Rust values. Every exception names the invalid argument.

use std::{fmt, time::Duration};

use polylock::{Name, backend::parse_duration, recipes::AnyLock};
use pyo3::{
    exceptions::PyTypeError,
    prelude::*,
    types::{PyBool, PyDelta, PyFloat, PyInt, PyString},
};

use crate::errors::Failure;

pub(crate) type Argument<'a, 'py> = &'a Bound<'py, PyAny>;

/// The longest duration: a hundred years.
const LONGEST: Duration = Duration::from_hours(100 * 365 * 24);

/// Reads a string. Errors never include the value, because it may be a URL with a password.
pub(crate) fn text(argument: &str, value: Argument<'_, '_>) -> PyResult<String> {
    let text = value.cast::<PyString>().map_err(|_| wrong_type(argument, "a str", value))?;
    Ok(text.to_str().map_err(|_| Failure::invalid(argument, "it has a lone surrogate"))?.into())
}

pub(crate) fn name(value: Argument<'_, '_>) -> PyResult<Name> {
    Name::new(text("name", value)?).map_err(invalid("name"))
}

/// Reads the names of `lock_any`, of which there is at least one.
pub(crate) fn choices(value: Argument<'_, '_>) -> PyResult<Vec<Name>> {
    let names = value.try_iter().ok().filter(|_| !value.is_instance_of::<PyString>());
    let names =
        names.ok_or_else(|| wrong_type("names", "a list of str", value))?.take(AnyLock::MAX_CHOICES + 1);
    let names = names.map(|name| text("names[…]", &name?)).collect::<PyResult<Vec<_>>>()?;
    AnyLock::check_names(names).map_err(invalid("names"))
}

/// Reads seconds, a `timedelta`, or a text such as `1h`.
pub(crate) fn duration(argument: &str, value: Argument<'_, '_>) -> PyResult<Duration> {
    let of_seconds = |seconds: Argument<'_, '_>| Duration::try_from_secs_f64(seconds.extract().ok()?).ok();
    let duration = if value.is_instance_of::<PyFloat>() || is_int(value) {
        of_seconds(value)
    } else if value.is_instance_of::<PyString>() {
        Some(parse_duration(&text(argument, value)?).map_err(invalid(argument))?)
    } else if value.is_instance_of::<PyDelta>() {
        of_seconds(&value.call_method0("total_seconds")?)
    } else {
        return Err(wrong_type(argument, "a number of seconds, a timedelta or a str such as '30s'", value));
    };
    let duration = duration.filter(|duration| *duration <= LONGEST);
    duration.ok_or_else(|| invalid(argument)("expected a duration between 0 and 100 years"))
}

pub(crate) fn flag(argument: &str, value: Argument<'_, '_>) -> PyResult<bool> {
    value.extract().map_err(|_| wrong_type(argument, "a bool", value))
}

/// Reads a number between 1 and `most`.
pub(crate) fn count(argument: &str, value: Argument<'_, '_>, most: u32) -> PyResult<u32> {
    if !is_int(value) {
        return Err(wrong_type(argument, "an int", value));
    }
    let count = value.extract().ok().filter(|count| (1..=most).contains(count));
    count.ok_or_else(|| invalid(argument)(format!("expected a number between 1 and {most}")))
}

/// Reads an argument that may be `None`.
pub(crate) fn optional<T>(
    argument: &str,
    value: Argument<'_, '_>,
    read: impl FnOnce(&str, Argument<'_, '_>) -> PyResult<T>,
) -> PyResult<Option<T>> {
    (!value.is_none()).then(|| read(argument, value)).transpose()
}

/// Reads an argument that may be `None` from a dict.
pub(crate) fn option<T>(
    options: Argument<'_, '_>,
    argument: &str,
    read: impl FnOnce(&str, Argument<'_, '_>) -> PyResult<T>,
) -> PyResult<Option<T>> {
    optional(argument, &options.get_item(argument)?, read)
}

/// Returns a function that makes the exception for a problem with this argument.
pub(crate) fn invalid<E: fmt::Display>(argument: &str) -> impl FnOnce(E) -> PyErr {
    move |problem| Failure::invalid(argument, problem).into()
}

/// Returns `true` for an `int` that is not a `bool`, so that `wait=True` is an error instead of one second.
fn is_int(value: Argument<'_, '_>) -> bool {
    value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyBool>()
}

fn wrong_type(argument: &str, expected: &str, value: Argument<'_, '_>) -> PyErr {
    match value.get_type().name() {
        Ok(found) => PyTypeError::new_err(format!("`{argument}` must be {expected}, not {found}")),
        Err(error) => error,
    }
}
