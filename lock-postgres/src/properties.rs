//! Tests the literals of names with generated input.

#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use self::generated::{
    Seeds,
    encodings::{Stored, check_keys},
    properties,
};
use crate::sql_text::text;

properties!(literals_are_distinct_and_decode_again);

fn literals_are_distinct_and_decode_again(seeds: Seeds) {
    check_keys(seeds, |name, key| {
        let [lock, record] = [name.as_str(), key].map(|value| {
            let literal = text(value);
            let [before, quoted, ..] = literal.split('\'').collect::<Vec<_>>()[..] else {
                panic!("{literal}")
            };
            let decoded = if before.is_empty() { Some(quoted.into()) } else { hex::decode(quoted).ok() };
            assert!(decoded == Some(value.into()) && !literal.contains('\\'), "{literal}");
            literal
        });
        Stored { record: vec![format!("{lock}, {record}")], lock: vec![lock] }
    });
}
