/// A figure over all rounds, and a range that contains it and the value of every round.
pub(crate) struct Spread {
    pub(crate) overall: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    /// Computes the spread. Returns `None` unless `overall` and at least one of the rounds are finite.
    pub(crate) fn new(overall: f64, rounds: &[f64]) -> Option<Self> {
        let finite = || rounds.iter().copied().filter(|round| round.is_finite());
        let (least, most) = (finite().reduce(f64::min)?, finite().reduce(f64::max)?);
        // A ratio of two overall medians can lie just outside the ratios of the rounds.
        overall.is_finite().then_some(Self { overall, least: least.min(overall), most: most.max(overall) })
    }
}
