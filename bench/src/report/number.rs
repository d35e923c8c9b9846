//! Number formatting.

/// The text that stands for a figure that is not known.
pub(super) const UNKNOWN: &str = "–";

/// Formats a value with about three digits: `0.123`, `4.56`, `78.9`, `1,234`. Extreme values use a power of
/// ten, and unknown values are shown as `–`.
pub(crate) fn number(value: impl Into<Option<f64>>) -> String {
    let Some(value) = value.into().filter(|value| value.is_finite()) else { return UNKNOWN.to_owned() };
    let decimals = match value.abs() {
        0.0 => 0,
        size if size >= 1e12 => return format!("{value:.2e}"),
        size if size < 0.9995 => 3,
        size if size < 9.995 => 2,
        size if size < 99.95 => 1,
        _ => 0,
    };
    thousands(&format!("{value:.decimals$}"))
}

/// Formats a count with all its digits, as in `12,345`.
pub(crate) fn count(value: usize) -> String {
    thousands(&value.to_string())
}

/// Returns the median. For an even number of values, that is the mean of the middle two.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.retain(|value| value.is_finite());
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(f64::midpoint(lower, upper))
}

/// Inserts commas into the whole part of a formatted number.
pub(super) fn thousands(number: &str) -> String {
    let whole = number.find('.').unwrap_or(number.len());
    let mut grouped = String::new();
    for (index, symbol) in number.char_indices() {
        let after_digit = grouped.ends_with(|symbol: char| symbol.is_ascii_digit());
        if after_digit && index < whole && (whole - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(symbol);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_about_three_digits() {
        let shown: Vec<_> =
            [0.0, 0.1234, 0.9996, 9.994, 9.996, 99.94, 99.96, 1234.4, 1_234_567.0, -4321.0, 1e300, f64::NAN]
                .into_iter()
                .map(number)
                .collect();
        assert_eq!(
            shown,
            [
                "0",
                "0.123",
                "1.00",
                "9.99",
                "10.0",
                "99.9",
                "100",
                "1,234",
                "1,234,567",
                "-4,321",
                "1.00e300",
                "–"
            ]
        );
    }

    #[test]
    fn the_median_of_an_even_number_is_between() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, f64::NAN, 3.0]), Some(2.5));
        assert_eq!(median(vec![]), None);
    }
}
