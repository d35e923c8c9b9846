//! Tests the literals of names with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys},
    properties,
};
use crate::sql_text::hex;

properties!(literals_are_distinct_and_decode_again);

fn literals_are_distinct_and_decode_again(seeds: Seeds) {
    check_keys(seeds, |name, key| {
        let [lock, record] = [name.as_str(), key].map(|value| {
            let digits: String = value.bytes().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex(value), format!("X'{digits}'"));
            hex(value)
        });
        Stored { record: vec![format!("{lock}, {record}")], lock: vec![lock] }
    });
}
