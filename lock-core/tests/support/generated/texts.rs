//! Generates text that is likely to confuse a parser or an encoder.

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

/// Separators, escapes, characters that look or fold alike, and numbers at the limits of their types.
const ODD: &[&str] = &[
    "/", "//", "%", "%2F", "%25", "%00", "%ff", "{", "}", " ", ".", "..", ":", "@", "?", "&", "=", "#", ",",
    ";", "+", "~", "!", "-", "_", "\\", "\"", "'", "*", "[", "]", "`", "$", "a", "A", "á", "a\u{301}", "ß",
    "İ", "\u{212a}", "\u{a0}", "\u{2028}", "\u{feff}", "\u{e000}", "😀", "0", "1", "-1", "65536",
];

const NUMBERS: &[&str] = &[
    "",
    "0",
    "1",
    "4294967295",
    "4294967296",
    "253402300799000",
    "9223372036854775807",
    "18446744073709551615",
    "18446744073709551616",
];

/// Returns one of `words`, or an odd piece of text.
fn piece(words: &'static [&'static str]) -> impl Strategy<Value = &'static str> + Clone {
    prop_oneof![4 => select(words), 3 => select(ODD), 1 => select(NUMBERS)]
}

/// Returns up to `most` pieces, joined.
pub(crate) fn joined(words: &'static [&'static str], most: usize) -> impl Strategy<Value = String> + Clone {
    vec(piece(words), 0..=most).prop_map(|pieces| pieces.concat())
}

/// A few changes to a text.
#[derive(Clone, Debug)]
pub(crate) struct Damage(Vec<(Index, Change)>);

#[derive(Clone, Debug)]
enum Change {
    /// Replaces this many characters, which may be none.
    Replace(usize, String),
    /// Replaces one of the text's numbers.
    Number(&'static str),
    Truncate,
}

pub(crate) fn damage(words: &'static [&'static str]) -> impl Strategy<Value = Damage> + Clone {
    let text = prop_oneof![6 => joined(words, 1), 1 => (0..160_u8).prop_map(|code| char::from(code).into())];
    let change = prop_oneof![
        8 => (prop_oneof![Just(0), 1..6_usize], text).prop_map(|(length, text)| Change::Replace(length, text)),
        5 => select(NUMBERS).prop_map(Change::Number),
        1 => Just(Change::Truncate),
    ];
    vec((any::<Index>(), change), 1..4).prop_map(Damage)
}

/// Returns one of `texts` after some damage.
pub(crate) fn damaged(texts: Vec<String>, words: &'static [&'static str]) -> impl Strategy<Value = String> {
    (select(texts), damage(words)).prop_map(|(text, damage)| damage.apply(&text))
}

impl Damage {
    pub(crate) fn apply(&self, text: &str) -> String {
        let mut text: Vec<char> = text.chars().collect();
        for (place, change) in &self.0 {
            let (at, length) = (place.index(text.len() + 1), text.len());
            match change {
                Change::Replace(count, new) => drop(text.splice(at..length.min(at + count), new.chars())),
                Change::Truncate => text.truncate(at),
                Change::Number(new) => {
                    let is_digit = |at: usize| text.get(at).is_some_and(char::is_ascii_digit);
                    let starts: Vec<_> =
                        (0..length).filter(|at| is_digit(*at) && !is_digit(at.wrapping_sub(1))).collect();
                    if !starts.is_empty() {
                        let start = *place.get(&starts);
                        let end = (start..).find(|at| !is_digit(*at)).unwrap_or(length);
                        text.splice(start..end, new.chars());
                    }
                }
            }
        }
        text.into_iter().collect()
    }
}
