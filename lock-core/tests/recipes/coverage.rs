//! Counts the situations that generated stories reach, so that a test cannot pass because its stories are trivial.

use std::{cell::RefCell, collections::BTreeMap};

use crate::generated::Seeds;

#[derive(Default)]
pub(crate) struct Coverage(RefCell<BTreeMap<String, u32>>);

impl Coverage {
    pub(crate) fn count(&self, situation: &str) {
        *self.0.borrow_mut().entry(situation.into()).or_default() += 1;
    }

    /// Panics unless the fixed seed has reached each of these situations.
    pub(crate) fn require(&self, seeds: Seeds, situations: &[&str]) {
        let counts = self.0.borrow();
        let missing: Vec<_> = situations.iter().filter(|it| !counts.contains_key(**it)).collect();
        assert!(missing.is_empty() || matches!(seeds, Seeds::Fresh), "{missing:?} not in {counts:#?}");
    }
}
