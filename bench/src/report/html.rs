//! A self-contained HTML report with charts and tables, and without scripts.

use std::fmt::Write as _;

use super::{
    chart::Contest,
    escape::xml,
    page::Section,
    plot::plots,
    summary::WARNINGS,
    table::{Column, Table},
};

const LEGEND: &str =
    "The thin line under a bar shows how much the rounds varied. Tied servers are too close to call.";

pub(super) fn write(sections: &[Section]) -> String {
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <title>polylock benchmark</title>\n<style>\n{}</style>\n</head>\n<body>\n",
        include_str!("page.css")
    );
    header(&mut out, sections);
    let warnings = sections.iter().filter(|section| section.title == WARNINGS).flat_map(|it| &it.tables);
    let warnings = warnings.map(|table| table.lines.len()).sum();
    for Section { title, conclusion, text, tables, charts, contests } in sections {
        let _ = writeln!(out, "<section id=\"{}\">\n<h2>{title}</h2>", anchor(title));
        if conclusion.is_empty() {
            paragraph(&mut out, text);
            plots(&mut out, charts);
        } else {
            // The summary's text explains its table, so it follows the charts.
            opening(&mut out, conclusion, warnings);
            plots(&mut out, charts);
            if !charts.is_empty() {
                let _ = writeln!(out, "<p class=\"legend\">{LEGEND}</p>");
            }
        }
        for Contest { server, charts } in contests {
            let server = xml(server);
            let _ = writeln!(
                out,
                "<details>\n<summary>Compare polylock with the other locks on {server}</summary>"
            );
            plots(&mut out, charts);
            out.push_str("</details>\n");
        }
        tables.iter().for_each(|shown| table(&mut out, shown));
        if !conclusion.is_empty() {
            paragraph(&mut out, text);
        }
        out.push_str("</section>\n");
    }
    out.push_str("</body>\n</html>\n");
    out
}

fn header(out: &mut String, sections: &[Section]) {
    out.push_str("<header>\n<h1>polylock benchmark</h1>\n<details>\n<summary>Contents</summary>\n<nav>\n");
    for Section { title, .. } in sections {
        let _ = writeln!(out, "<a href=\"#{}\">{title}</a>", anchor(title));
    }
    out.push_str("</nav>\n</details>\n</header>\n");
}

/// Writes the conclusion with its advice in bold, and a link to the warnings if there are any.
fn opening(out: &mut String, conclusion: &str, warnings: usize) {
    let (advice, reasons) =
        conclusion.split_at(conclusion.find(": ").map_or(conclusion.len(), |colon| colon + 1));
    let _ = writeln!(out, "<p class=\"conclusion\"><strong>{}</strong> {}</p>", xml(advice), xml(reasons));
    let warnings = match warnings {
        0 => return,
        1 => "warning".into(),
        _ => format!("{warnings} warnings"),
    };
    let link = format!("<a href=\"#{}\">Read the {warnings}</a>", anchor(WARNINGS));
    let _ = writeln!(out, "<p class=\"caution\">{link} before you rely on this.</p>");
}

fn paragraph(out: &mut String, text: &str) {
    if !text.is_empty() {
        let _ = writeln!(out, "<p>{text}</p>");
    }
}

fn anchor(title: &str) -> String {
    title.to_lowercase().replace([' ', ','], "-")
}

fn table(out: &mut String, Table { columns, lines }: &Table) {
    // On a narrow screen, the style sheet stacks the cells of a wide table, each with its heading from `data-head`.
    out.push_str(if columns.len() > 2 { "<table class=\"wide\">\n" } else { "<table>\n" });
    let heads = columns.iter().map(|column| column.head.clone()).collect();
    for (tag, cells) in [("th", &heads)].into_iter().chain(lines.iter().map(|line| ("td", line))) {
        out.push_str("<tr>");
        for (Column { is_number, head }, cell) in columns.iter().zip(cells) {
            let class = if *is_number { " class=\"number\"" } else { "" };
            let _ = write!(out, "<{tag}{class} data-head=\"{}\">{}</{tag}>", xml(head), xml(cell));
        }
        out.push_str("</tr>\n");
    }
    out.push_str("</table>\n");
}
