use std::fmt;

/// How much of a lock a claim asks for.
///
/// A lock has 2³² shares. An exclusive claim takes all of them, a reader takes one, and each permit of a semaphore
/// takes an equal fraction. A claim is granted when enough shares are free and no earlier claim is waiting. This one
/// rule lets readers hold a lock together, keeps readers from overtaking a waiting writer, and limits a semaphore's
/// holders even while its size is being changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shares(u64);

impl Shares {
    /// All shares of a lock, which an exclusive claim takes.
    pub const ALL: Self = Self(1 << 32);

    /// A single share, which a reader takes.
    pub const ONE: Self = Self(1);

    /// Creates the given number of shares. Returns `None` if the number is zero or more than a lock has.
    #[must_use]
    pub fn new(count: u64) -> Option<Self> {
        (1..=Self::ALL.0).contains(&count).then_some(Self(count))
    }

    /// The most permits that a semaphore can have.
    pub const MAX_PERMITS: u32 = 1 << 16;

    /// Returns the shares that make up one permit of a semaphore of the given size. Returns `None` if the size is zero
    /// or above [`MAX_PERMITS`](Self::MAX_PERMITS), where rounding would admit too many holders.
    #[must_use]
    pub fn permit_of(permits: u32) -> Option<Self> {
        (1..=Self::MAX_PERMITS).contains(&permits).then(|| Self(Self::ALL.0 / u64::from(permits)))
    }

    /// Returns `true` if claims with these shares can hold a lock at the same time.
    pub fn fit(claims: impl IntoIterator<Item = Self>) -> bool {
        claims.into_iter().map(|claim| claim.0).sum::<u64>() <= Self::ALL.0
    }

    /// Returns how many claims at the front of a queue hold the lock, given the shares of each claim from oldest to
    /// newest.
    pub fn count_holders(claims: impl IntoIterator<Item = Self>) -> usize {
        let mut taken = 0;
        let holds = |claim: &Self| {
            taken += claim.0;
            taken <= Self::ALL.0
        };
        claims.into_iter().take_while(holds).count()
    }

    /// Returns the number of shares, from 1 to 2³².
    #[must_use]
    pub const fn count(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Shares {
    /// Writes `exclusive`, `shared`, or a fraction such as `1/3` or `40%`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ALL => f.pad("exclusive"),
            Self::ONE => f.pad("shared"),
            Self(count) if Self::ALL.0 / (Self::ALL.0 / count) == count => {
                f.pad(&format!("1/{}", Self::ALL.0 / count))
            }
            Self(count) => f.pad(&format!("{:.0}%", count as f64 * 100.0 / Self::ALL.0 as f64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_permits_of_a_semaphore_fit_into_a_lock_and_no_more() {
        for permits in [1, 2, 3, 5, 7, 1000, 65_535, Shares::MAX_PERMITS] {
            let part = Shares::permit_of(permits).unwrap().count();
            assert!(part * u64::from(permits) <= Shares::ALL.count(), "{permits}");
            assert!(part * (u64::from(permits) + 1) > Shares::ALL.count(), "{permits}");
        }
        assert_eq!(Shares::permit_of(1), Some(Shares::ALL));
        assert_eq!((Shares::permit_of(0), Shares::permit_of(Shares::MAX_PERMITS + 1)), (None, None));
        assert_eq!((Shares::new(0), Shares::new(Shares::ALL.count() + 1)), (None, None));
    }

    #[test]
    fn shares_are_displayed_as_a_mode_or_a_fraction() {
        let permit = Shares::permit_of(5).unwrap();
        let shown = [Shares::ALL, Shares::ONE, permit, Shares(2 * permit.0)].map(|shares| shares.to_string());
        assert_eq!(shown, ["exclusive", "shared", "1/5", "40%"]);
    }
}
