//! Tests keys and claims with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use lock_core::{FencingToken, backend::Claim};
use proptest::prelude::*;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys, check_text, claim},
    properties,
};
use crate::{
    key::Prefix,
    stored_claim::{StoredClaim, StoredToken},
};

properties!(keys_are_distinct_and_legal, claims_survive_encoding_and_damage);

fn keys_are_distinct_and_legal(seeds: Seeds) {
    check_keys(seeds, |name, _| {
        let key = Prefix::default().key(name);
        assert!(key.len() <= 250 && key.bytes().all(|byte| byte.is_ascii_graphic()), "{key}");
        Stored { lock: vec![key], record: Vec::new() }
    });
}

fn claims_survive_encoding_and_damage(seeds: Seeds) {
    let number = any::<u64>().prop_map(|token| StoredToken::Number(FencingToken::new(token)));
    let token = prop_oneof![Just(StoredToken::Pending), Just(StoredToken::Cas), number];
    let value = |(claim, token): &(Claim, StoredToken)| {
        let stored = StoredClaim { owner: claim.owner, token: *token, label: claim.label.to_string() };
        assert_eq!(StoredClaim::parse(&stored.to_string()).as_ref(), Some(&stored));
        stored.to_string()
    };
    check_text(seeds, (claim(), token), value, |_, text| drop(StoredClaim::parse(text)));
}
