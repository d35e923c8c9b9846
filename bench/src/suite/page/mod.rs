//! Writes the benchmark page of polylock's manual.

mod chart;
mod manual;

use std::{fs, io, ops::Range, path::Path};

use super::SuiteResults;
use crate::report::{cell, escape, markdown, number, page, ratio, row, spread, table, terminal};

/// Writes the files of [`manual()`] to `folder`.
///
/// # Errors
///
/// Writes nothing and returns an error if a measurement failed or violated a guarantee. Also fails if a file cannot be
/// written.
#[doc(hidden)]
pub fn write_manual(results: &SuiteResults, folder: &Path) -> io::Result<()> {
    let broken = results.broken();
    if !broken.is_empty() {
        let list = broken.join("\n  ");
        return Err(io::Error::other(format!("repeat these measurements with --merge first:\n  {list}")));
    }
    manual(results).into_iter().try_for_each(|(name, text)| fs::write(folder.join(name), text))
}

/// Rewrites the section with this `title` of the existing `page`, and keeps the other sections.
///
/// # Errors
///
/// Writes nothing and returns an error if a measurement failed, or if the page lacks the section.
pub fn write_section(results: &SuiteResults, title: &str, page: &Path) -> io::Result<()> {
    let broken = results.broken();
    if !broken.is_empty() {
        return Err(io::Error::other(broken.join("\n  ")));
    }
    let (mut text, (_, new)) = (fs::read_to_string(page)?, manual(results).remove(0));
    text.replace_range(section(&text, title)?, &new[section(&new, title)?]);
    fs::write(page, text)
}

/// Returns the file name and the text of the page `docs/benchmarks.md` and of each of its charts.
#[doc(hidden)]
#[must_use]
pub fn manual(results: &SuiteResults) -> Vec<(&'static str, String)> {
    manual::files(results)
}

/// Formats the report of each setting as plain text, followed by the page's additional tables.
#[doc(hidden)]
#[must_use]
pub fn suite_tables(results: &SuiteResults) -> String {
    let settings =
        results.settings().map(|(title, results)| format!("=== Servers {title}\n\n{}", table(results)));
    settings.collect::<String>() + &terminal::write(&manual::summary(results))
}

fn section(page: &str, title: &str) -> io::Result<Range<usize>> {
    let start = page.find(&format!("## {title}\n"));
    let start = start.ok_or_else(|| io::Error::other(format!("the page has no section {title:?}")))?;
    Ok(start..page[start..].find("\n## ").map_or(page.len(), |length| start + length))
}
