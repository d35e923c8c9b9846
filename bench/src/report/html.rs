//! A self-contained HTML report with plots and tables, and without scripts.

use std::fmt::Write as _;

use super::{
    escape::xml,
    page::{Column, Section, Table},
    plot::plots,
    row::Row,
    summary::WARNINGS,
};
use crate::results::Kind;

pub(super) fn write(sections: &[Section]) -> String {
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <title>polylock benchmark</title>\n<style>\n{}</style>\n</head>\n<body>\n<h1>polylock benchmark</h1>\n",
        include_str!("page.css")
    );
    let links =
        sections.iter().map(|Section { title, .. }| format!("<a href=\"#{}\">{title}</a>\n", anchor(title)));
    let mut links = Some(links.collect::<String>());
    for section in sections {
        // The summary and its warnings come before the links.
        if let Some(links) = links.take_if(|_| section.conclusion.is_empty() && section.title != WARNINGS) {
            let _ = writeln!(out, "<nav>\n{links}</nav>");
        }
        let (title, text) = (section.title, section.text);
        let _ = writeln!(out, "<section id=\"{}\">\n<h2>{title}</h2>", anchor(title));
        if !section.conclusion.is_empty() {
            let _ = writeln!(out, "<p class=\"conclusion\">{}</p>", xml(&section.conclusion));
        }
        let _ = writeln!(out, "<p>{text}</p>");
        let ours: Vec<_> = section.rows.iter().filter(|row| row.kind == Kind::Ours).collect();
        out.push_str(&plots(&ours, |row| &row.server));
        contests(&mut out, &section.rows);
        section.tables.iter().for_each(|shown| table(&mut out, shown));
        out.push_str("</section>\n");
    }
    out.push_str("</body>\n</html>\n");
    out
}

fn anchor(title: &str) -> String {
    title.to_lowercase().replace([' ', ','], "-")
}

/// Writes plots that compare the contenders on each server, unless only one contender was measured there.
fn contests(out: &mut String, rows: &[Row]) {
    for rows in rows.chunk_by(|one, other| one.server == other.server) {
        let measured: Vec<_> = rows.iter().filter(|row| !row.cells.is_empty()).collect();
        if measured.len() > 1 {
            let summary = format!("Beside raw and other libraries on {}", xml(&rows[0].server));
            let plots = plots(&measured, |row| &row.contender);
            let _ = writeln!(out, "<details>\n<summary>{summary}</summary>\n{plots}</details>");
        }
    }
}

fn table(out: &mut String, Table { columns, lines }: &Table) {
    out.push_str("<div class=\"scroll\" tabindex=\"0\">\n<table>\n");
    let heads = columns.iter().map(|column| column.head.clone()).collect();
    for (tag, cells) in [("th", &heads)].into_iter().chain(lines.iter().map(|line| ("td", line))) {
        out.push_str("<tr>");
        for (Column { is_number, head }, cell) in columns.iter().zip(cells) {
            let class = if *is_number { " class=\"number\"" } else { "" };
            let _ = write!(out, "<{tag}{class} data-head=\"{}\">{}</{tag}>", xml(head), xml(cell));
        }
        out.push_str("</tr>\n");
    }
    out.push_str("</table>\n</div>\n");
}
