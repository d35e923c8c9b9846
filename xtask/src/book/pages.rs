//! Collects the pages for mdBook, and finds broken links in the HTML that it writes.
//!
//! mdBook needs all pages below the folder of `SUMMARY.md`, but ours are spread over the repository. Their copies keep
//! the repository's layout, so the same relative links work in both places.

use std::{fs, path::Path};

use crate::step::Result;

/// Replaces the folder `book` with the input for mdBook. Returns the paths of the pages, relative to `root`.
pub(super) fn stage(root: &Path, book: &Path) -> Result<Vec<String>> {
    if book.exists() {
        fs::remove_dir_all(book)?;
    }
    for file in ["book.toml", "docs/book.css", "docs/book.js"] {
        write(&book.join(file), read(&root.join(file))?)?;
    }
    let summary = read(&root.join("docs/SUMMARY.md"))?.replace("](", "](docs/").replace("docs/../", "");
    write(&book.join("pages/SUMMARY.md"), &summary)?;
    let pages: Vec<_> = relative_links(&summary, "](", ')').map(str::to_owned).collect();
    for page in &pages {
        copy_page(&root.join(page), &book.join("pages").join(page))?;
    }
    Ok(pages)
}

/// Returns the links of the built pages whose file or anchor is missing from the folder `html`.
pub(super) fn broken_links(html: &Path, pages: &[String]) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for page in pages {
        let file = html.join(page).with_extension("html");
        let text = read(&file)?;
        for link in relative_links(&text, " href=\"", '"').chain(relative_links(&text, " src=\"", '"')) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            if !target.is_file()
                || !anchor.is_empty() && !read(&target)?.contains(&format!(" id=\"{anchor}\""))
            {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    Ok(broken)
}

/// Copies a page, along with the pictures and source files that it links to.
fn copy_page(from: &Path, to: &Path) -> Result {
    let original = read(from)?;
    let mut text = original.clone();
    for link in relative_links(&original, "](", ')') {
        let file = from.with_file_name(link);
        if file.is_file() && !link.ends_with(".md") {
            // Append `.txt` to the name of a source file, so that browsers display the file instead of downloading it.
            let copy = if link.ends_with(".svg") { link.to_owned() } else { format!("{link}.txt") };
            write(&to.with_file_name(&copy), read(&file)?)?;
            text = text.replace(&format!("]({link})"), &format!("]({copy})"));
        }
    }
    write(to, text)
}

/// Returns the relative links in `text` that stand between `start` and `end`.
pub(crate) fn relative_links<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    let links = text.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0));
    links.filter(|link| !link.contains("://") && !link.starts_with('/'))
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()).into())
}

fn write(file: &Path, text: impl AsRef<[u8]>) -> Result {
    fs::create_dir_all(file.parent().ok_or("a file has no folder")?)?;
    Ok(fs::write(file, text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_missing_files_missing_anchors_and_folders_are_broken() {
        let html = std::env::temp_dir().join(format!("polylock-book-{}", std::process::id()));
        let good = ["../README.html", "../README.html#usage", "https://example.com"];
        let bad = ["gone.html", "../README.html#gone", "#usage", "../docs"];
        let links: Vec<_> = good.iter().chain(&bad).map(|link| format!("<a href=\"{link}\">")).collect();
        write(&html.join("README.html"), "<h2 id=\"usage\">").unwrap();
        write(&html.join("docs/page.html"), links.concat()).unwrap();
        let broken = broken_links(&html, &["docs/page.md".into()]).unwrap();
        fs::remove_dir_all(html).unwrap();
        assert_eq!(broken, bad.map(|link| format!("docs/page.md: {link}")));
    }
}
