//! Reads the URL from a file, tolerating comments, quotes and any line endings. Errors never quote the file's text,
//! which may contain a password.

use std::path::Path;

use polylock::backend::{driver_for, read_limited};

use super::URL;
use crate::output::{exit::Failure, secrets};

const MAX_BYTES: u64 = 64 * 1024;

/// Returns the URL and the number of its line.
///
/// A line is empty, a comment, a URL or an assignment as in a shell. A variable other than `POLYLOCK_URL` counts only if
/// the file has nothing else.
pub(super) fn read(path: &Path) -> Result<(String, usize), Failure> {
    let shown = path.to_string_lossy();
    let shown = secrets::hide(&shown, &shown);
    let bytes = read_limited(path, MAX_BYTES)
        .map_err(|error| Failure::usage(format!("cannot read the URL file {shown}: {error}")))?;
    let at = |number, problem: &str| Failure::usage(format!("{shown}, line {number}: {problem}"));
    let (mut found, mut others) = (None, Vec::new());
    let lines = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).split(|byte| *byte == b'\n');
    let lines = (1..)
        .zip(lines)
        .flat_map(|(number, line)| line.split(|byte| *byte == b'\r').map(move |line| (number, line)));
    for (number, line) in lines {
        match (Line::parse(line).map_err(|problem| at(number, problem))?, &found) {
            (Line::Empty, _) => {}
            (Line::OtherVariable(name, value), _) => others.push((name, value, number)),
            (Line::Url(url), None) => found = Some((url.to_owned(), number)),
            (Line::Url(_), Some((_, first))) => {
                return Err(at(number, &format!("the file must contain one URL, and line {first} has one")));
            }
        }
    }
    match (found, &others[..]) {
        (Some(found), _) => Ok(found),
        (None, []) => Err(Failure::usage(format!("the URL file {shown} contains no URL"))),
        (None, &[(_, value, number)]) => {
            match url_in_variable(value).map_err(|problem| at(number, problem))? {
                url if url.contains("://") || driver_for(url).is_ok() => Ok((url.into(), number)),
                // Do not pass the value to the URL parser. If it is a password, the parser's error would quote its
                // beginning as the scheme.
                _ => Err(at(number, "this variable has no URL, such as redis://127.0.0.1")),
            }
        }
        (None, _) => {
            // Do not show the name of a variable without a value, because the line may really be a secret in Base64.
            let names = others.iter().map(|(name, value, number)| match value.trim_matches('=') {
                "" => format!("line {number}"),
                _ => format!("{name} (line {number})"),
            });
            Err(Failure::usage(format!(
                "the URL file {shown} sets several variables: {}; add {URL}=… with the URL of the locks",
                names.collect::<Vec<_>>().join(", ")
            )))
        }
    }
}

/// Returns the text without the quotes around it.
fn unquoted(text: &str) -> &str {
    QUOTES.iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(text)
}

const QUOTES: [char; 2] = ['"', '\''];

enum Line<'a> {
    Empty,
    /// The name and value of a variable other than `POLYLOCK_URL`.
    OtherVariable(&'a str, &'a str),
    Url(&'a str),
}

impl<'a> Line<'a> {
    fn parse(line: &'a [u8]) -> Result<Self, &'static str> {
        // Recognise comments before checking for UTF-8, because a comment may be in any encoding.
        if line.trim_ascii_start().starts_with(b"#") {
            return Ok(Self::Empty);
        }
        let line = str::from_utf8(line).map_err(|_| "the line is not UTF-8; save the file as UTF-8")?.trim();
        match assignment(line) {
            None if line.is_empty() => Ok(Self::Empty),
            None => url(line).map(Self::Url),
            Some((URL, value)) => url_in_variable(value).map(Self::Url),
            Some((name, value)) => Ok(Self::OtherVariable(name, value)),
        }
    }
}

fn url_in_variable(value: &str) -> Result<&str, &'static str> {
    let url = url(value)?;
    // Reject `$` outside single quotes. A shell that sources this file would expand the variable, and so use a
    // different URL.
    if url.contains('$') && !value.starts_with('\'') {
        return Err("variables are not expanded here; for a $ itself, put the URL into single quotes");
    }
    Ok(url)
}

/// Splits `NAME=VALUE` and `export NAME=VALUE`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (left, value) = line.split_once('=')?;
    let (["export", name] | [name]) = left.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_').then_some((name, value.trim_start()))
}

/// Returns the URL without its quotes and the comment after it.
fn url(text: &str) -> Result<&str, &'static str> {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    if !rest.is_empty() && !rest.trim_start().starts_with('#') {
        return Err("expected one URL without spaces; write a space as %20, and begin a comment with #");
    }
    match unquoted(word) {
        "" => Err("the URL is empty"),
        url if url.starts_with(QUOTES) => Err("the quote before the URL is not closed"),
        url => Ok(url),
    }
}
