//! The line format of the stored files: `polylock 2`, a checksum, and JSON.
//!
//! The number is the version of the format. The module `migration` converts earlier versions, and a later version is an
//! error. Adding a field needs no new version if older processes can safely ignore the field.

use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use super::migration;

/// The size of a page in a file. A page is no larger than a memory page, so a process that is killed during a write
/// writes either the whole page or nothing.
pub(crate) const PAGE: usize = 4096;

static SPACES: [u8; PAGE] = [b' '; PAGE];

const MAGIC: &str = "polylock 2 ";
/// The beginning of a line in every version of the format.
const ANY_FORMAT: &str = "polylock ";

/// Describes what is wrong with a file. In an error message, the text follows the file's path.
pub(crate) type Corrupt = &'static str;

pub(crate) const FOREIGN: Corrupt = "was not written by polylock";
const OTHER_VERSION: Corrupt = "was written by another version of polylock, in a format that this one does \
                               not know; upgrade polylock";

/// Returns an error unless the line begins with the current format version or an earlier one.
pub(crate) fn check_version(line: &[u8]) -> Result<(), Corrupt> {
    match line {
        known if known.starts_with(MAGIC.as_bytes()) || migration::is_outdated(known) => Ok(()),
        other if other.starts_with(ANY_FORMAT.as_bytes()) => Err(OTHER_VERSION),
        _ => Err(FOREIGN),
    }
}

/// Formats the contents as a line.
pub(crate) fn format_line(contents: &impl Serialize) -> serde_json::Result<String> {
    let json = serde_json::to_string(contents)?;
    Ok(format!("{MAGIC}{} {json}\n", checksum(&json)))
}

/// Parses the contents of the first line. Also returns the text after it. Returns `None` if the line is
/// damaged.
pub(crate) fn parse_line<T: DeserializeOwned>(text: &[u8]) -> Option<(T, &str)> {
    let text = str::from_utf8(text).ok()?;
    let (version, _) = text.strip_prefix(ANY_FORMAT)?.split_once(' ')?;
    let (magic, text) = text.split_at(ANY_FORMAT.len() + version.len() + 1);
    let (sum, text) = text.split_once(' ')?;
    let (json, rest) = text.split_once('\n')?;
    if sum != checksum(json) {
        return None;
    }
    let contents = match magic {
        MAGIC => serde_json::from_str(json),
        earlier => serde_json::from_value(migration::convert(earlier, json)?),
    };
    Some((contents.ok()?, rest))
}

/// Formats the contents as a line, and pads it with spaces to fill a page.
pub(crate) fn format_page(contents: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut page = format_line(contents)?.into_bytes();
    page.resize(PAGE - 1, b' ');
    page.push(b'\n');
    Ok(page)
}

/// Parses the contents of a page. Returns `None` if the page is damaged.
pub(crate) fn parse_page<T: DeserializeOwned>(page: &[u8]) -> Option<T> {
    let (contents, blank) = parse_line(page)?;
    // Comparing slices is faster than a loop over the bytes. Most of a page is blank, and a request reads several
    // pages.
    let is_whole = SPACES.starts_with(blank.strip_suffix('\n')?.as_bytes());
    is_whole.then_some(contents)
}

fn checksum(json: &str) -> String {
    hex::encode(&Sha256::digest(json)[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_detected() {
        let page = format_page(&("contents", 7)).unwrap();
        assert_eq!(parse_page(&page), Some(("contents".to_owned(), 7)));
        for index in (0..200).chain([PAGE - 2, PAGE - 1]) {
            let mut page = page.clone();
            page[index] ^= 1 << (index % 8);
            assert_eq!(parse_page::<(String, u32)>(&page), None, "byte {index}");
        }
    }
}
