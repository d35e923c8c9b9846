//! A bar chart as an SVG file. It has no background, and its colours are readable on light and dark pages.

use std::fmt::Write as _;

use super::{escape::xml, number::number};

const TEXT: &str = "#737d88";
/// The colours of polylock and of the other lock.
const COLOURS: [&str; 2] = ["#2f81f7", "#a0a8b0"];
/// Where the bars begin.
const LEFT: f64 = 84.0;
const LONGEST: f64 = 440.0;
/// The height of the title and the legend.
const HEAD: usize = 46;
/// The height of the bars of one server.
const GROUP: usize = 32;

/// A server, with the figures of polylock and of the other lock.
pub(super) type Group = (String, [Option<f64>; 2]);

/// Draws the groups on a linear scale that begins at zero.
pub(super) fn chart(title: &str, other: &str, groups: &[Group]) -> String {
    let height = HEAD + GROUP * groups.len();
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"580\" height=\"{height}\" viewBox=\"0 0 580 {height}\" \
         role=\"img\" font-family=\"sans-serif\" font-size=\"12\" fill=\"{TEXT}\">\n<title>{title}</title>\n\
         <text x=\"{LEFT}\" y=\"14\" font-size=\"14\" font-weight=\"bold\">{title}</text>\n"
    );
    bar(&mut out, (LEFT, 23), 12.0, COLOURS[0], "polylock");
    bar(&mut out, (LEFT + 90.0, 23), 12.0, COLOURS[1], other);
    let largest = groups.iter().flat_map(|(_, values)| values).flatten().copied().fold(0.0, f64::max);
    for (index, (server, values)) in groups.iter().enumerate() {
        let top = HEAD + GROUP * index;
        let (x, y, server) = (LEFT - 8.0, top + 10, xml(server));
        let _ = writeln!(out, "<text x=\"{x}\" y=\"{y}\" text-anchor=\"end\">{server}</text>");
        for (row, value) in values.iter().enumerate() {
            let Some(value) = value else { continue };
            let width = (value / largest * LONGEST).max(1.0);
            bar(&mut out, (LEFT, top + 13 * row), width, COLOURS[row], &number(*value));
        }
    }
    out + "</svg>\n"
}

/// Draws a bar with a label to its right.
fn bar(out: &mut String, (x, y): (f64, usize), width: f64, colour: &str, text: &str) {
    let _ = writeln!(out, "<rect x=\"{x}\" y=\"{y}\" width=\"{width:.0}\" height=\"12\" fill=\"{colour}\"/>");
    let _ = writeln!(out, "<text x=\"{:.0}\" y=\"{}\">{text}</text>", x + width + 5.0, y + 10);
}
