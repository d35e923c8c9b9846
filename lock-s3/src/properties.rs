//! Tests the keys of objects with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys},
    properties,
};
use crate::keys::Keys;

properties!(objects_are_distinct_and_are_found_by_a_list);

fn objects_are_distinct_and_are_found_by_a_list(seeds: Seeds) {
    check_keys(seeds, |name, _| {
        let lock = Keys::default().lock(name);
        let marker = Keys::marker(&lock);
        assert!(Keys::may_be_lock(&lock, name.as_str()) && !Keys::may_be_lock(&marker, ""));
        assert!(marker.as_ref().split('/').all(|part| part.len() <= 255));
        Stored { lock: vec![lock.into(), marker.into()], record: Vec::new() }
    });
}
