//! Text in columns.

use std::io::{self, Write};

use textwrap::core::display_width as length;

use crate::output::{screen::wrap, stderr::escape};

const GAP: usize = 2;

/// Rows with the same number of cells. The first rows contain the titles.
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
    /// What is written below each row.
    notes: Vec<String>,
}

impl Table {
    /// Creates a table. Cells may come from a server, so control characters are escaped.
    pub(crate) fn new(rows: impl IntoIterator<Item: IntoIterator<Item: AsRef<str>>>) -> Self {
        let rows = rows.into_iter().map(|row| row.into_iter().map(|cell| escape(cell.as_ref())).collect());
        Self { rows: rows.collect(), notes: Vec::new() }
    }

    /// Moves each cell of the last column below its row, if the table does not fit into `width`.
    pub(crate) fn with_notes(mut self, width: usize) -> Self {
        let widths = self.widths();
        if widths[0] + after_first(&widths) > width {
            self.notes = self.rows.iter_mut().filter_map(Vec::pop).collect();
            self.notes[0].clear();
        }
        self
    }

    /// Cuts the beginning off the cells of a column, if the table cannot fit into `width` otherwise.
    pub(crate) fn shorten(mut self, column: usize, width: usize) -> Self {
        let widths = self.widths();
        let excess = (self.title_width(0) + after_first(&widths)).saturating_sub(width);
        let most = widths[column].saturating_sub(excess).max(self.title_width(column));
        for cell in self.rows.iter_mut().map(|row| &mut row[column]) {
            if length(cell) > most {
                let mut ends = cell.char_indices().map(|(start, _)| &cell[start..]);
                *cell = format!("…{}", ends.find(|end| length(end) < most).unwrap_or_default());
            }
        }
        self
    }

    /// Writes the table. A first cell that would make its row wider than `width` gets a line of its own.
    pub(crate) fn write(&self, out: &mut dyn Write, width: usize) -> io::Result<()> {
        let mut widths = self.widths();
        widths[0] = widths[0].min(width.saturating_sub(after_first(&widths))).max(self.title_width(0));
        for (index, row) in self.rows.iter().enumerate() {
            let mut line = String::new();
            for (cell, &width) in row.iter().zip(&widths) {
                line += &match width.checked_sub(length(cell)) {
                    Some(rest) => format!("{cell}{}", " ".repeat(rest + GAP)),
                    None => format!("{cell}\n{}", " ".repeat(width + GAP)),
                };
            }
            writeln!(out, "{}", line.trim_end())?;
            if let Some(note) = self.notes.get(index).filter(|note| !note.is_empty()) {
                writeln!(out, "{}", wrap(&format!("  {note}"), width, 4))?;
            }
        }
        Ok(())
    }

    fn widths(&self) -> Vec<usize> {
        let width = |column: usize| self.rows.iter().map(|row| length(&row[column])).max().unwrap_or(0);
        (0..self.rows[0].len()).map(width).collect()
    }

    fn title_width(&self, column: usize) -> usize {
        length(&self.rows[0][column])
    }
}

/// Returns the width of all columns after the first.
fn after_first(widths: &[usize]) -> usize {
    widths[1..].iter().map(|width| GAP + width).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_table_drops_its_first_column_before_it_truncates_a_cell() {
        let shown = |width| {
            let mut text = Vec::new();
            let table = Table::new([["JOB", "ON", "NEXT"], ["backup", "web-12345", "now"], ["a", "b", "-"]]);
            table.shorten(1, width).write(&mut text, width).unwrap();
            String::from_utf8(text).unwrap()
        };
        assert_eq!(shown(23), "JOB     ON         NEXT\nbackup  web-12345  now\na       b          -\n");
        assert_eq!(shown(20), "JOB  ON         NEXT\nbackup\n     web-12345  now\na    b          -\n");
        assert_eq!(shown(17), "JOB  ON      NEXT\nbackup\n     …12345  now\na    b       -\n");
        assert!(shown(1).contains(" …5 "));
    }
}
