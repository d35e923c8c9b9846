//! The properties of every backend's keys and stored text. Each backend applies them in its module `properties`.

use std::{collections::HashMap, fmt::Debug, time::Duration};

use lock_core::{
    Name,
    backend::{Claim, Owner, Shares},
};
use proptest::{collection::vec, prelude::*, sample::select};

use super::{
    Seeds,
    texts::{damage, joined},
};

/// The words that have a meaning in the keys of some backend.
const WORDS: &[&str] = &[
    "a",
    "b",
    "25",
    "7B",
    "7D",
    "2F",
    "2E",
    ":fence",
    ":queue",
    ":record",
    "polylock",
    "%record",
    "%records",
    "zookeeper",
    "uncontended",
    ".lock",
    ".claims",
    ".record",
    ".new",
    ".x-",
    "%~",
    ".used",
    "0123456789abcdef0123456789abcdef",
];

/// The keys, nodes, files or objects that a backend uses for one lock and for one of its records.
pub(crate) struct Stored {
    pub(crate) lock: Vec<String>,
    /// This is empty if the backend keeps no record under a key of its own.
    pub(crate) record: Vec<String>,
}

/// Returns a name or a record's key. Some are long enough to be shortened, and those differ only near their end.
pub(crate) fn name_text() -> impl Strategy<Value = String> + Clone {
    let padding = (select(&["x", "%", "é"][..]), select(&[47, 53, 66, 80, 124, 158, 199, 240, 250][..]));
    let padding =
        prop_oneof![5 => Just(String::new()), 1 => padding.prop_map(|(text, count)| text.repeat(count))];
    (padding, joined(WORDS, 3)).prop_map(|(padding, text)| padding + &text)
}

/// Checks that different names and record keys never share a key. `stored` must assert that its keys are legal, and
/// that they decode again unless they are hashed.
pub(crate) fn check_keys(seeds: Seeds, stored: impl Fn(&Name, &str) -> Stored) {
    let neutral = stored(&Name::new("q").unwrap(), "");
    seeds.check(150, (name_text(), name_text(), joined(WORDS, 1)), |(name, key, more)| {
        // Add the names and keys that would collide if a separator or an escape were not escaped itself.
        let mut pairs = vec![(name.clone(), key.clone()), (name.clone(), key.clone() + &more)];
        let similar =
            [name.clone() + &more, more + &name, name.to_uppercase(), name.to_lowercase(), name.clone()];
        pairs.extend(
            similar.into_iter().flat_map(|name| [(name.clone(), key.clone()), (name, String::new())]),
        );
        if let Some((valid, _)) = valid(&name, &key) {
            let Stored { lock, record } = stored(&valid, &key);
            for (text, neutral) in lock.iter().zip(&neutral.lock).chain(record.iter().zip(&neutral.record)) {
                for part in [text, text.rsplit('/').next().unwrap(), encoded_part(text, neutral)] {
                    pairs.extend([
                        (part.into(), String::new()),
                        (part.into(), key.clone()),
                        (name.clone(), part.into()),
                    ]);
                }
            }
            pairs
                .extend(":+!/.}".chars().map(|separator| (format!("{name}{separator}{key}"), String::new())));
        }
        let mut owners = HashMap::new();
        for (name, key) in pairs.iter().filter_map(|(name, key)| valid(name, key)) {
            let Stored { lock, record } = stored(&name, key);
            let of_lock = lock.into_iter().enumerate().map(|(role, text)| (text, (name.clone(), None, role)));
            let of_record =
                record.into_iter().enumerate().map(|(role, text)| (text, (name.clone(), Some(key), role)));
            for (text, owner) in of_lock.chain(of_record) {
                assert_eq!(
                    *owners.entry(text.clone()).or_insert_with(|| owner.clone()),
                    owner,
                    "both use {text}"
                );
            }
        }
    });
}

fn valid<'a>(name: &str, key: &'a str) -> Option<(Name, &'a str)> {
    Name::new(name).ok().zip(Some(key).filter(|key| key.is_empty() || Name::new(key).is_ok()))
}

/// Removes what `text` has in common with the `neutral` key at both ends, which leaves the encoded name.
fn encoded_part<'a>(text: &'a str, neutral: &str) -> &'a str {
    let (before, after) = neutral.split_once('q').unwrap_or_default();
    let text = text.strip_prefix(before).unwrap_or(text);
    text.strip_suffix(after).unwrap_or(text)
}

/// Returns a claim with any owner, shares and label.
pub(crate) fn claim() -> impl Strategy<Value = Claim> {
    let label = vec(select(&["evicted", "web", ":", "-", "?", "1", "%", "\\", "\"", "."][..]), 1..5);
    let shares = (1..=1_u64 << 32, 0..33_u32)
        .prop_map(|(count, shift)| Shares::new(count >> shift).unwrap_or(Shares::ALL));
    (any::<[u8; 16]>(), label, shares, 1..100_000_u64).prop_map(|(owner, label, shares, seconds)| {
        let claim =
            Claim::new(Name::new("a").unwrap(), Owner::from_bytes(owner), Duration::from_secs(seconds));
        claim.labelled(label.concat()).sharing(shares)
    })
}

/// Checks that values survive encoding, and that damaged text causes no panic.
///
/// `round_trip` returns the text of a value, and must assert that this text decodes to the same value. `read_damaged`
/// gets the value too, and must use everything that it can decode.
pub(crate) fn check_text<T: Debug>(
    seeds: Seeds,
    values: impl Strategy<Value = T>,
    round_trip: impl Fn(&T) -> String,
    read_damaged: impl Fn(&T, &str),
) {
    seeds.check(1000, (values, damage(&["\n", " ", "evicted", "true", "{}", "\"\":"])), |(value, damage)| {
        read_damaged(&value, &damage.apply(&round_trip(&value)));
    });
}
