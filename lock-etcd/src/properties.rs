//! Tests keys and claims with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use lock_core::backend::Claim;
use proptest::prelude::any;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys, check_text, claim},
    properties,
};
use crate::{
    keys::{self, Prefix},
    lease::Lease,
    stored_claim::StoredClaim,
};

properties!(keys_are_distinct_and_decode_again, claims_survive_encoding_and_damage);

fn keys_are_distinct_and_decode_again(seeds: Seeds) {
    let prefix = Prefix::default();
    check_keys(seeds, |name, key| {
        let (queue, record) = (prefix.queue(name), prefix.record(name, key));
        // A key belongs to the queue that it decodes to, so no queue can contain another queue or a record.
        assert_eq!(prefix.name(format!("{queue}claim").as_bytes()).as_ref(), Some(name));
        assert_eq!(prefix.name(record.as_bytes()), None);
        assert_eq!(prefix.record_key(name, record.as_bytes()).as_deref(), Some(key));
        Stored { lock: vec![prefix.lock(name), queue], record: vec![record] }
    });
}

fn claims_survive_encoding_and_damage(seeds: Seeds) {
    let value = |(claim, is_evicted): &(Claim, bool)| {
        let stored = StoredClaim::new(claim, Lease::assumed(1, claim.lease.as_secs() as i64));
        let stored = if *is_evicted { stored.evicted() } else { stored };
        assert_eq!(StoredClaim::parse(stored.to_string().as_bytes()), Some(stored));
        stored.to_string()
    };
    check_text(seeds, (claim(), any::<bool>()), value, |_, text| {
        StoredClaim::parse(text.as_bytes()).map(|stored| (stored.since(), stored.lease_length()));
    });
    let key = |claim: &Claim| {
        assert_eq!(Claim::parse_id(&claim.id()), Some((claim.owner, claim.shares)));
        Prefix::default().keys(claim).own
    };
    check_text(seeds, claim(), key, |_, key| assert!(keys::shares(key.as_bytes()).count() > 0));
}
