//! Parses the value of `--one-of`, a comma-separated list of words and numeric ranges.

use polylock::{Name, recipes::AnyLock};

/// The choices, with each range written out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choices {
    pub(crate) all: Vec<String>,
    /// Whether the value is a single word, such as `4` or `gpu0-3`, which is probably a mistake.
    pub(crate) is_one_word: bool,
}

const HOW: &str = "write them as in 0,1,2,3 or 0-31";

pub(super) fn parse(text: &str) -> Result<Choices, String> {
    let mut choices = Vec::new();
    // Accept line breaks too, because `nvidia-smi --query-gpu=index --format=csv,noheader` prints one choice per line.
    for item in text.trim().split([',', '\n']).map(str::trim) {
        match range(item) {
            _ if item.is_empty() => return Err(format!("a choice is empty; {HOW}")),
            Some((first, last, _)) if first > last => {
                return Err(format!("the range {item} goes backwards"));
            }
            Some((.., width)) if width > Name::MAX_LEN => return Err("a number has too many digits".into()),
            Some((first, last, width)) => {
                let numbers = (first..=last).take(AnyLock::MAX_CHOICES + 1);
                choices.extend(numbers.map(|number| format!("{number:0width$}")));
            }
            None if looks_like_a_list(item) => return Err(format!("{item:?} is not one choice; {HOW}")),
            None => choices.push(item.to_owned()),
        }
        if choices.len() > AnyLock::MAX_CHOICES {
            break;
        }
    }
    AnyLock::check_names(&choices).map_err(|error| error.to_string())?;
    Ok(Choices { is_one_word: choices.len() == 1 && range(text).is_none(), all: choices })
}

/// Returns `true` for a list in the wrong syntax. Treated as a single choice, it would not exclude the processes that
/// spell the list correctly.
fn looks_like_a_list(item: &str) -> bool {
    let is_separator = |c: char| c.is_whitespace() || "{}[];|–—…".contains(c);
    item.contains(is_separator) || item.contains("..") || item.starts_with('-') || item.ends_with('-')
}

/// Parses a range such as `08-12` into its first number, its last number and the minimum number of digits.
fn range(item: &str) -> Option<(u128, u128, usize)> {
    let (first, last) = item.split_once('-')?;
    Some((first.trim().parse().ok()?, last.trim().parse().ok()?, first.trim().len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_parses_words_and_ranges() {
        let read = |text| parse(text).unwrap().all.join(" ");
        assert_eq!(read("0-2, 7,db-a ,5-5"), "0 1 2 7 db-a 5");
        assert_eq!((read("08-10"), read("9 - 10")), ("08 09 10".into(), "9 10".into()));
        assert_eq!(read("0\r\n1\r\n"), "0 1");
        assert_eq!(parse("1-1000").unwrap().all.len(), 1000);
        assert_eq!(["4", "4-4", "a,b"].map(|text| parse(text).unwrap().is_one_word), [true, false, false]);
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            ("", "is empty"),
            ("0,,1", "is empty"),
            ("3-0", "3-0 goes backwards"),
            ("0-3,2", "\"2\" is among the choices twice"),
            ("0..3", "is not one choice"),
            ("0 1 2", "is not one choice"),
            ("[0-3]", "is not one choice"),
            ("0–3", "is not one choice"),
            ("0-1000", "more than 1000"),
            (&format!("{}-1", "0".repeat(65_536)), "too many digits"),
            ("0-99999999999999999999999", "more than 1000"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
