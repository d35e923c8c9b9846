//! Builds the API reference, and checks its links.
//!
//! rustdoc checks links to items, but accepts a link such as `../docs/urls.md`, although it does not publish that file.

use std::{fs, path::Path};

use crate::{
    book::relative_links,
    package,
    step::{Result, cargo, run},
    workspace,
};

pub(crate) fn check() -> Result {
    run("rustdoc", cargo("doc --workspace --all-features --no-deps").env("RUSTDOCFLAGS", "-D warnings"))?;
    let reference = workspace::output()?.with_file_name("doc");
    let mut dead = Vec::new();
    // The command has no API reference.
    for name in package::published()?.iter().filter(|name| *name != "polylock-cli") {
        dead.extend(dead_links(&reference.join(name.replace('-', "_")))?);
    }
    if dead.is_empty() {
        return Ok(());
    }
    let advice = "Link to an item, or name a file of the repository in plain text.";
    Err(format!("the API reference has dead links:\n{}\n{advice}", dead.join("\n")).into())
}

/// Returns the links to missing files in all pages below `folder`.
fn dead_links(folder: &Path) -> Result<Vec<String>> {
    let mut dead = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            dead.extend(dead_links(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "html") {
            let page = fs::read_to_string(&path)?;
            for link in
                relative_links(&page, " href=\"", '"').chain(relative_links(&page, "<img src=\"", '"'))
            {
                let file = link.split_once('#').map_or(link, |(file, _)| file);
                // Check only links that look like file paths. Text that a page inherits from a dependency's trait has
                // unresolved links such as `crate::Span`.
                if file.contains(['.', '/']) && !folder.join(file).is_file() {
                    dead.push(format!("{}: {link}", path.display()));
                }
            }
        }
    }
    Ok(dead)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_a_file_of_the_repository_is_dead() {
        let folder = std::env::temp_dir().join(format!("polylock-rustdoc-{}", std::process::id()));
        let page = folder.join("module/index.html");
        fs::create_dir_all(folder.join("module")).unwrap();
        let links = ["index.html#method.run", "#examples", "crate::Span", "../docs/urls.md#tls"];
        fs::write(&page, links.map(|link| format!("<a href=\"{link}\">")).concat()).unwrap();
        let dead = dead_links(&folder).unwrap();
        fs::remove_dir_all(folder).unwrap();
        assert_eq!(dead, [format!("{}: ../docs/urls.md#tls", page.display())]);
    }
}
