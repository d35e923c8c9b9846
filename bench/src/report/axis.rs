//! The linear axis of a bar chart.

use super::number::thousands;

/// The maximum number of intervals between ticks. More labels would overlap on a phone.
const INTERVALS: f64 = 4.0;

/// A range of values that always includes zero.
pub(super) struct Axis {
    low: f64,
    high: f64,
}

impl Axis {
    /// Returns the shortest axis that includes zero and all the values.
    pub(super) fn covering(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) = values.fold((0.0, 0.0), |(low, high), value| (value.min(low), value.max(high)));
        if (high - low).is_normal() { Self { low, high } } else { Self { low: 0.0, high: 1.0 } }
    }

    /// Returns the position of a value, as a percentage of the axis's length.
    pub(super) fn position(&self, value: f64) -> f64 {
        ((value - self.low) / (self.high - self.low) * 100.0).clamp(0.0, 100.0)
    }

    /// Returns the positions and the labels of evenly spaced, round values.
    pub(super) fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let shortest = (self.high - self.low) / INTERVALS;
        let power = 10_f64.powf(shortest.log10().floor());
        let step = power * [1.0, 2.0, 2.5, 5.0].into_iter().find(|it| it * power >= shortest).unwrap_or(10.0);
        let multiples = (self.low / step).ceil() as i32..=(self.high / step).floor() as i32;
        multiples
            .map(move |multiple| f64::from(multiple) * step)
            .map(|it| (self.position(it), self.label(it)))
    }

    /// Formats a value in few characters, such as `0.25`, `1,500`, `20k` or `1.5M`.
    fn label(&self, value: f64) -> String {
        let short = |value: f64| format!("{value:.4}").trim_end_matches('0').trim_end_matches('.').to_owned();
        match self.high.max(-self.low) {
            _ if value == 0.0 => "0".into(),
            0.01..1e4 => thousands(&short(value)),
            1e4..1e6 => short(value / 1e3) + "k",
            1e6..1e9 => short(value / 1e6) + "M",
            _ => format!("{value:.1e}").replace(".0e", "e"),
        }
    }
}
