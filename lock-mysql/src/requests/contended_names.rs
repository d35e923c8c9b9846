use lock_core::{
    Name,
    backend::{Claim, Hints, Owner},
};

/// How many names are remembered.
const MAX_NAMES: usize = 1000;

/// The locks that other claims waited for when this process last asked, each with the claim of this process
/// that was notified since.
///
/// The short statements for uncontended locks would fail there, and cost a round trip. This is only a guess:
/// the server decides, and every statement is right for every lock.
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

    /// Returns `true` if other claims are in front of this one. A claim that was notified is the first, but
    /// only when it asks for the first time since.
    pub(crate) fn has_others_before(&self, claim: &Claim) -> bool {
        self.0.with(&claim.name, |notified| notified.take_if(|owner| *owner == claim.owner).is_none())
            == Some(true)
    }

    /// Remembers what the server has answered.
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
