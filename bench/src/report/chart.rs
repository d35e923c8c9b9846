//! The content of a bar chart, independent of how it is drawn.

use crate::results::Kind;

pub(crate) struct Chart {
    pub(super) title: &'static str,
    /// The label of the axis: the quantity and its unit.
    pub(super) quantity: &'static str,
    pub(super) better: Better,
    pub(super) bars: Vec<Bar>,
}

/// The direction in which a figure improves.
#[derive(Clone, Copy)]
pub(super) enum Better {
    Lower,
    Higher,
}

pub(super) struct Bar {
    pub(super) name: String,
    pub(super) colour: Colour,
    /// The figure, or a word such as `failed` that takes the place of the bar.
    pub(super) value: Result<f64, &'static str>,
    /// The lowest and the highest figure of any round.
    pub(super) range: Option<[f64; 2]>,
    /// A few words beside the bar, such as `fastest`. May be empty.
    pub(super) remark: String,
}

#[derive(Clone, Copy)]
pub(super) enum Colour {
    /// The colour of this kind of contender.
    Of(Kind),
    /// The colour of a server that is not among the fastest.
    Muted,
    /// The colour of a lock that broke a guarantee.
    Warning,
}

/// The word that replaces the bar of a measurement that failed.
pub(super) const FAILED: &str = "failed";

impl Chart {
    /// Returns `true` if the chart has neither a figure nor a failure to show.
    pub(super) fn is_empty(&self) -> bool {
        !self.bars.iter().any(|bar| matches!(bar.value, Ok(_) | Err(FAILED)))
    }
}

/// The charts that compare the contenders on one server.
pub(crate) struct Contest {
    pub(super) server: String,
    pub(super) charts: Vec<Chart>,
}
