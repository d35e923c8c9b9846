//! The text of a crontab, as editors save it.

use std::path::Path;

use polylock::backend::read_limited;

const MAX_BYTES: u64 = 1024 * 1024;

/// Reads UTF-8, or UTF-16 with a byte order mark. An invalid sequence becomes U+FFFD, which does no harm in a comment.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let bytes = read_limited(path, MAX_BYTES).map_err(|error| error.to_string())?;
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        bytes => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Remove byte order marks everywhere, because concatenated files can have one at the beginning of each part.
    Ok(text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))
}
