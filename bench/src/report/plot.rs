//! Draws bar charts for the HTML report.
//!
//! Horizontal positions are percentages, so the bars follow the width of the page while the text keeps its size. The
//! names are HTML, so that long ones wrap. The colours come from the style sheet.

use std::fmt::Write as _;

use super::{
    axis::Axis,
    chart::{Bar, Better, Chart, Colour},
    escape::xml,
    number::number,
};
use crate::results::Kind;

pub(super) fn plots(out: &mut String, charts: &[Chart]) {
    if !charts.is_empty() {
        out.push_str("<div class=\"charts\">\n");
        charts.iter().for_each(|chart| plot(out, chart));
        out.push_str("</div>\n");
    }
}

fn plot(out: &mut String, Chart { title, quantity, better, bars }: &Chart) {
    let values = bars.iter().flat_map(|bar| bar.value.into_iter().chain(bar.range.into_iter().flatten()));
    let axis = Axis::covering(values);
    let direction = match better {
        Better::Lower => "lower",
        Better::Higher => "higher",
    };
    let _ = writeln!(
        out,
        "<figure>\n<figcaption><strong>{title}</strong> {direction} is better</figcaption>\n<div class=\"bars\">"
    );
    bars.iter().for_each(|bar| row(out, bar, &axis));
    if bars.iter().any(|bar| bar.value.is_ok()) {
        ticks(out, &axis);
    }
    let _ = writeln!(out, "</div>\n<p class=\"quantity\">{quantity}</p>\n</figure>");
}

fn row(out: &mut String, Bar { name, colour, value, range, remark }: &Bar, axis: &Axis) {
    let _ = write!(out, "<div class=\"row {}\"><span class=\"name\">{}</span>", class(*colour), xml(name));
    match value {
        Ok(value) => bar(out, *value, *range, axis),
        Err(word) => out.extend(["<span class=\"missing\">", word, "</span>"]),
    }
    let _ = writeln!(out, "<span class=\"remark\">{remark}</span></div>");
}

fn bar(out: &mut String, value: f64, range: Option<[f64; 2]>, axis: &Axis) {
    let figure = number(value);
    let rounds =
        range.map(|[least, most]| format!(", varying from about {} to {}", number(least), number(most)));
    let _ = write!(out, "<svg role=\"img\" aria-label=\"{figure}{}\">", rounds.unwrap_or_default());

    let [zero, left, right] = [0.0, value.min(0.0), value.max(0.0)].map(|value| axis.position(value));
    let width = right - left;
    let _ = write!(out, "<line x1=\"{zero:.2}%\" x2=\"{zero:.2}%\" y2=\"100%\"/>");
    let _ = write!(out, "<rect x=\"{left:.2}%\" y=\"2\" width=\"{width:.2}%\" height=\"18\"/>");
    if let Some([least, most]) = range.map(|ends| ends.map(|end| axis.position(end))) {
        let _ =
            write!(out, "<line class=\"range\" x1=\"{least:.2}%\" x2=\"{most:.2}%\" y1=\"23\" y2=\"23\"/>");
    }

    // Put the figure where it has the most room.
    let (place, x, dx) = if 100.0 - right >= width.max(left) {
        ("after", right, 5)
    } else if width >= left {
        ("inside", right, -5)
    } else {
        ("before", left, -5)
    };
    let _ = write!(out, "<text class=\"{place}\" x=\"{x:.2}%\" dx=\"{dx}\" y=\"16\">{figure}</text></svg>");
}

fn ticks(out: &mut String, axis: &Axis) {
    out.push_str("<svg class=\"axis\" aria-hidden=\"true\"><line x2=\"100%\"/>");
    for (x, label) in axis.ticks() {
        let _ = write!(out, "<line x1=\"{x:.2}%\" x2=\"{x:.2}%\" y2=\"4\"/>");
        let _ = write!(out, "<text x=\"{x:.2}%\" y=\"16\">{label}</text>");
    }
    out.push_str("</svg>\n");
}

fn class(colour: Colour) -> &'static str {
    match colour {
        Colour::Of(Kind::Ours) => "polylock",
        Colour::Of(Kind::Raw) => "raw",
        Colour::Of(Kind::Cheapest) => "cheapest",
        Colour::Of(Kind::Peer) => "peer",
        Colour::Muted => "muted",
        Colour::Warning => "warning",
    }
}
