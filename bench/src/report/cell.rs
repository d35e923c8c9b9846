use super::{
    number::{count, number},
    spread::Spread,
};

/// A figure, or one part of it, such as `p50 µs` or `p99 µs`.
#[derive(Clone)]
pub(crate) struct Cell {
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) text: String,
    /// The length of the figure's bar in a chart.
    pub(crate) value: Option<f64>,
    /// The lowest and the highest figure of any round.
    pub(crate) range: Option<[f64; 2]>,
}

impl Cell {
    pub(crate) fn new(figure: &'static str, unit: &'static str, value: impl Into<Option<f64>>) -> Self {
        let value = value.into().filter(|value| value.is_finite());
        Self { value, ..Self::text(figure, unit, number(value)) }
    }

    /// Creates a cell for a figure that was measured in these rounds.
    pub(crate) fn of_rounds(figure: &'static str, unit: &'static str, value: f64, rounds: &[f64]) -> Self {
        let range = Spread::new(value, rounds).map(|spread| [spread.least, spread.most]);
        Self { range, ..Self::new(figure, unit, value) }
    }

    pub(crate) fn count(figure: &'static str, value: usize) -> Self {
        Self::text(figure, "", count(value))
    }

    /// Creates a cell that appears in tables but not in charts.
    pub(crate) fn text(figure: &'static str, unit: &'static str, text: String) -> Self {
        Self { figure, unit, text, value: None, range: None }
    }
}
