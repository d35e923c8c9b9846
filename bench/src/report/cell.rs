use super::number::{count, number};

/// A figure, or one part of it, such as `p50 µs` or `p99 µs`.
#[derive(Clone)]
pub(crate) struct Cell {
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) text: String,
    /// The values to plot.
    pub(crate) values: Vec<f64>,
}

impl Cell {
    pub(crate) fn new(figure: &'static str, unit: &'static str, value: impl Into<Option<f64>>) -> Self {
        let value = value.into();
        Self { figure, unit, text: number(value), values: value.into_iter().collect() }
    }

    /// Creates a cell for a count, which appears in tables but not in plots.
    pub(crate) fn count(figure: &'static str, value: usize) -> Self {
        Self { figure, unit: "", text: count(value), values: Vec::new() }
    }
}
