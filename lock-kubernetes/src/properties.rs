//! Tests the names of Leases with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys},
    properties,
};
use crate::prefix::{Prefix, is_label};

properties!(leases_are_distinct_and_lead_back_to_their_locks);

fn leases_are_distinct_and_lead_back_to_their_locks(seeds: Seeds) {
    let prefix = Prefix::default();
    check_keys(seeds, |name, _| {
        let lease = prefix.lease(name);
        assert!(lease.len() <= 253 && lease.split('.').all(is_label), "{lease}");
        assert_eq!(prefix.lock(&lease, Some(name.as_str())).as_ref(), Some(name));
        let is_plain = lease == format!("{}{name}", prefix.as_str());
        assert_eq!(prefix.lock(&lease, None).as_ref(), is_plain.then_some(name));
        Stored { lock: vec![lease], record: Vec::new() }
    });
}
