use lock_core::{
    Name,
    backend::{Claim, Hints, Owner},
};

/// The maximum number of lock names to remember.
const MAX_NAMES: usize = 1000;

/// Remembers which locks had waiters at this client's last request, and which of this client's claims has since been
/// handed each lock.
///
/// For these locks, the client skips the fast `UPDATE`, which would match no row and waste a round trip. This is only a
/// hint: every statement is correct for every lock.
#[derive(Debug)]
pub(crate) struct ContendedNames(Hints<Option<Owner>>);

impl Default for ContendedNames {
    fn default() -> Self {
        Self(Hints::new(MAX_NAMES))
    }
}

impl ContendedNames {
    pub(crate) fn contains(&self, name: &Name) -> bool {
        self.0.contains(name)
    }

    /// Returns `true` if other claims are probably ahead of this claim. A claim that was notified counts as first in
    /// line, but only for its next request.
    pub(crate) fn has_others_before(&self, claim: &Claim) -> bool {
        self.0.with(&claim.name, |notified| notified.take_if(|owner| *owner == claim.owner).is_none())
            == Some(true)
    }

    /// Records whether the server has reported waiters for this lock.
    pub(crate) fn set(&self, name: &Name, contended: bool) {
        if contended {
            self.0.add(name, None);
        } else {
            self.0.remove(name);
        }
    }

    /// Remembers that a claim of this process was notified.
    pub(crate) fn notified(&self, name: &Name, owner: Owner) {
        self.0.with(name, |notified| *notified = Some(owner));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn claim(name: &str) -> Claim {
        Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), Duration::from_secs(1))
    }

    #[test]
    fn a_notified_claim_is_first_in_line_for_one_request() {
        let (names, notified, other) = (ContendedNames::default(), claim("a"), claim("a"));
        assert!(!names.has_others_before(&notified) && !names.contains(&notified.name));
        names.set(&notified.name, true);
        assert!(names.has_others_before(&notified) && names.contains(&notified.name));
        names.notified(&notified.name, notified.owner);
        names.set(&notified.name, true);
        assert!(names.has_others_before(&other));
        assert!(!names.has_others_before(&notified), "it was notified");
        assert!(names.has_others_before(&notified), "it has asked since");
        names.set(&notified.name, false);
        names.notified(&notified.name, notified.owner);
        assert!(!names.has_others_before(&other) && !names.contains(&notified.name));
    }
}
