//! A table of a report, independent of its format.

pub(crate) struct Table {
    pub(crate) columns: Vec<Column>,
    /// The rows of the table, each with one cell per column.
    pub(crate) lines: Vec<Vec<String>>,
}

pub(crate) struct Column {
    /// The heading, in one or two lines.
    pub(crate) head: String,
    pub(crate) is_number: bool,
}

pub(crate) fn words(head: &str) -> Column {
    Column { head: head.to_owned(), is_number: false }
}

pub(crate) fn numbers(head: &str) -> Column {
    Column { head: head.to_owned(), is_number: true }
}
