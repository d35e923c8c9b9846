//! `cargo xtask book`: builds the manual with mdBook, and checks the links of the result.

mod pages;

use std::{path::PathBuf, process::Command};

pub(crate) use self::pages::relative_links;
use crate::{
    servers::{conda, on_path},
    step::{Result, run},
    workspace,
};

pub(crate) fn build() -> Result {
    let target = workspace::output()?.join("..").canonicalize()?;
    let mdbook = if on_path("mdbook") {
        PathBuf::from("mdbook")
    } else {
        conda::install_package("mdbook=0.5", "mdbook", &target.join("tools/mdbook"))
            .map_err(|error| format!("{error}. You can also run `cargo install mdbook`"))?
    };
    let book = target.join("book");
    let chapters = pages::stage(workspace::root(), &book)?;
    run("book", Command::new(mdbook).arg("build").arg(&book))?;
    let broken = pages::broken_links(&book.join("html"), &chapters)?;
    if !broken.is_empty() {
        let advice = "A link must lead to a file, and docs/SUMMARY.md must list every Markdown file.";
        return Err(format!("the book has broken links:\n{}\n{advice}", broken.join("\n")).into());
    }
    eprintln!("=== {}", book.join("html/index.html").display());
    Ok(())
}
