//! Plain text for a terminal.

use std::fmt::Write as _;

use comfy_table::{CellAlignment, ContentArrangement, LineStyle, TableStyle};

use super::{escape::printable, page::Section, table::Table};

const STYLE: TableStyle = TableStyle::new().header_separator(LineStyle::none().fill('─').junction('─'));

pub(crate) fn write(sections: &[Section]) -> String {
    let mut out = String::new();
    for section @ Section { title, text, tables, .. } in sections {
        let conclusion = section.wrapped_conclusion(printable);
        let gap = if conclusion.is_empty() { "" } else { "\n" };
        let _ = writeln!(out, "{title}\n{conclusion}{gap}{text}");
        for Table { columns, lines } in tables {
            let mut table = comfy_table::Table::new();
            table.load_style(STYLE).set_content_arrangement(ContentArrangement::Dynamic).set_width(100);
            table.set_header(columns.iter().map(|column| &column.head));
            table.add_rows(lines.iter().map(|line| line.iter().map(|cell| printable(cell))));
            for (shown, column) in table.column_iter_mut().zip(columns) {
                shown.set_padding((0, 1));
                if column.is_number {
                    shown.set_cell_alignment(CellAlignment::Right);
                }
            }
            let _ = writeln!(out, "{}\n", table.trim_fmt());
        }
    }
    out
}
