//! The links between the pages of the repository lead somewhere, the book has every page, and its code is safe to copy.

use std::{
    fs,
    path::{Path, PathBuf},
};

#[test]
fn relative_links_and_their_anchors_resolve() {
    let pages = pages(Path::new(env!("CARGO_MANIFEST_DIR")));
    let (mut checked, mut broken) = (0, Vec::new());
    for page in &pages {
        for link in links(&prose(page)) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            checked += 1;
            if !target.exists() || !anchor.is_empty() && !anchors(&prose(&target)).any(|its| its == anchor) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(checked > 50, "only {checked} links were found in {pages:?}");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_summary_lists_every_page() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).canonicalize().unwrap();
    let summary = root.join("docs/SUMMARY.md");
    let text = prose(&summary);
    let listed: Vec<_> =
        links(&text).map(|link| summary.with_file_name(link).canonicalize().expect(link)).collect();
    let mut missing = pages(&root);
    missing.retain(|page| *page != summary && !listed.contains(page));
    assert!(missing.is_empty(), "add these pages to docs/SUMMARY.md: {missing:#?}");
}

/// A copy of such a program would exclude no other process wherever the variable is missing, as under cron.
#[test]
fn no_program_falls_back_to_memory_without_a_url() {
    for page in pages(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        let text = fs::read_to_string(&page).unwrap();
        let fallback =
            text.lines().find(|line| line.contains("\"POLYLOCK_URL\"") && line.contains("\"memory:"));
        assert_eq!(fallback, None, "{}", page.display());
    }
}

/// Returns all Markdown files under a folder, skipping hidden folders and build output.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let found = entries.flat_map(|path| match path.file_name().unwrap().to_str().unwrap() {
        name if name.starts_with('.') || name == "target" => Vec::new(),
        name if name.ends_with(".md") => vec![path],
        _ if path.is_dir() && !path.join("CACHEDIR.TAG").exists() => pages(&path),
        _ => Vec::new(),
    });
    found.collect()
}

/// Returns the text of a page without its blocks of code.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns the targets of all links, except for links to other sites and to API items.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains(':') && !target.starts_with("crate"))
}

/// Returns the anchors of the headings, as GitHub makes them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        heading.replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    })
}
