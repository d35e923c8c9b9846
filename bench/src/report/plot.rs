//! Draws an SVG plot for each figure, with a dot for each value on a logarithmic scale. The colours come from the style
//! sheet.

use std::fmt::Write as _;

use super::{
    cell::Cell,
    escape::{printable, xml},
    row::{Row, figures},
};
use crate::results::Kind;

const WIDTH: f64 = 400.0;
/// The height of a row, including its text and the dots below it.
const HEIGHT: usize = 44;
/// The maximum number of intervals between the labels of an axis.
const STEPS: f64 = 6.0;
/// How many characters of a label and its value fit beside each other.
const CHARACTERS: usize = 48;

/// A row in one plot.
struct Line {
    label: String,
    kind: Kind,
    text: String,
    values: Vec<f64>,
}

/// Draws the plots. Rows and figures without values are left out.
pub(super) fn plots(rows: &[&Row], label: fn(&Row) -> &String) -> String {
    let mut out = String::from("<div class=\"plots\">\n");
    for parts in figures(rows.iter().copied()).chunk_by(|(one, _), (other, _)| one == other) {
        let figure = parts[0].0;
        let line = |row: &&Row| {
            let cells: Vec<&Cell> = row.cells.iter().filter(|cell| cell.figure == figure).collect();
            let texts: Vec<_> = cells.iter().map(|cell| cell.text.as_str()).collect();
            let values: Vec<_> = cells.iter().flat_map(|cell| cell.values.iter().copied()).collect();
            let (label, text) = (printable(label(row)), texts.join(" / "));
            (!values.is_empty()).then_some(Line { label, kind: row.kind, text, values })
        };
        let lines: Vec<_> = rows.iter().filter_map(line).collect();
        if !lines.is_empty() {
            let units = parts.iter().map(|(_, unit)| *unit).collect::<Vec<_>>().join(" / ");
            let _ = writeln!(out, "<figure>\n<figcaption><strong>{figure}</strong> {units}</figcaption>");
            plot(&mut out, figure, &lines);
            out.push_str("</figure>\n");
        }
    }
    out + "</div>\n"
}

fn plot(out: &mut String, figure: &str, lines: &[Line]) {
    let bottom = HEIGHT * lines.len();
    let told: Vec<_> = lines.iter().map(|line| format!("{}: {}", xml(&line.label), line.text)).collect();
    let (height, told) = (bottom + 18, told.join("; "));
    let _ = writeln!(
        out,
        "<svg viewBox=\"-8 0 416 {height}\" role=\"img\" aria-label=\"{figure}\"><desc>{told}</desc>"
    );

    // A logarithmic scale cannot show zero, so such a value appears only in the text.
    let powers = |line: &Line| -> Vec<f64> {
        line.values.iter().map(|value| value.log10()).filter(|power| power.is_finite()).collect()
    };
    let all: Vec<_> = lines.iter().flat_map(powers).collect();
    let first = all.iter().copied().reduce(f64::min).unwrap_or(0.0).floor();
    let last = all.iter().copied().reduce(f64::max).unwrap_or(0.0).ceil().max(first + 1.0);
    let x = |power: f64| (power - first) / (last - first) * WIDTH;
    let step = ((last - first) / STEPS).ceil() as usize;
    for power in (first as i32..=last as i32).step_by(step) {
        let (x, y, text) = (x(f64::from(power)), bottom + 14, power_of_ten(power));
        // Align the labels at the ends of the axis inwards, because they would be clipped if they were centred.
        let anchor = if x < 20.0 {
            "start"
        } else if x > WIDTH - 20.0 {
            "end"
        } else {
            "middle"
        };
        let _ = writeln!(out, "<path d=\"M{x:.0} 0V{bottom}\"/>");
        let _ = writeln!(
            out,
            "<text class=\"scale\" text-anchor=\"{anchor}\" x=\"{x:.0}\" y=\"{y}\">{text}</text>"
        );
    }

    for (index, line) in lines.iter().enumerate() {
        let Line { label, text, .. } = line;
        let label = xml(&shortened(label, CHARACTERS.saturating_sub(text.len())));
        let (top, middle) = (HEIGHT * index + 16, HEIGHT * index + 30);
        let _ = writeln!(out, "<text y=\"{top}\">{label}</text>");
        let _ = writeln!(out, "<text class=\"value\" x=\"{WIDTH}\" y=\"{top}\">{text}</text>");
        let dots: Vec<_> = powers(line).into_iter().map(x).collect();
        let _ = writeln!(out, "<g class=\"{}\">", class(line.kind));
        if let [first, .., last] = dots[..] {
            let _ = writeln!(out, "<path d=\"M{first:.1} {middle}H{last:.1}\"/>");
        }
        for x in dots {
            let _ = writeln!(out, "<circle cx=\"{x:.1}\" cy=\"{middle}\" r=\"5\"/>");
        }
        out.push_str("</g>\n");
    }
    out.push_str("</svg>\n");
}

/// Formats a label of an axis in few characters: `0.01`, `100`, `10k`, `1M`.
fn power_of_ten(power: i32) -> String {
    match power {
        -3..=-1 => format!("0.{}1", "0".repeat((-1 - power) as usize)),
        0..=8 => format!("1{}{}", "0".repeat(power as usize % 3), ["", "k", "M"][power as usize / 3]),
        _ => format!("1e{power}"),
    }
}

fn shortened(label: &str, characters: usize) -> String {
    if label.chars().count() <= characters {
        return label.into();
    }
    label.chars().take(characters.saturating_sub(1)).chain(['…']).collect()
}

fn class(kind: Kind) -> &'static str {
    match kind {
        Kind::Ours => "polylock",
        Kind::Raw => "raw",
        Kind::Cheapest => "cheapest",
        Kind::Peer => "peer",
    }
}
