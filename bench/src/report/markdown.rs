//! Reports in GitHub's Markdown.

use std::fmt::Write as _;

use super::{
    escape,
    page::Section,
    table::{Column, Table},
};

const INTRODUCTION: &str = "\
# Benchmarks

This report compares polylock with other locks on the same servers. The figures depend on the machine and the settings
that are listed at the end, so measure your own servers before you rely on them.
";

pub(crate) fn write(sections: &[Section]) -> String {
    let mut out = INTRODUCTION.to_owned();
    for section @ Section { title, text, tables, .. } in sections {
        let _ = writeln!(out, "\n## {title}");
        if !section.conclusion.is_empty() {
            let _ = write!(out, "\n{}", section.wrapped_conclusion(escape::markdown));
        }
        if !text.is_empty() {
            let _ = writeln!(out, "\n{text}");
        }
        out.extend(tables.iter().map(|shown| format!("\n{}", table(shown))));
    }
    out
}

pub(crate) fn table(Table { columns, lines }: &Table) -> String {
    let mut out = String::new();
    line(&mut out, columns.iter().map(|column| column.head.replace('\n', " ")));
    let rule = |column: &Column| if column.is_number { "---:" } else { "---" }.to_owned();
    line(&mut out, columns.iter().map(rule));
    for cells in lines {
        line(&mut out, cells.iter().map(|cell| escape::markdown(cell)));
    }
    out
}

fn line(out: &mut String, cells: impl Iterator<Item = String>) {
    let _ = writeln!(out, "| {} |", cells.collect::<Vec<_>>().join(" | "));
}
