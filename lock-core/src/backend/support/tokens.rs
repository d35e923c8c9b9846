use crate::{Error, ErrorKind, FencingToken, Result};

/// Checks that a lock's fencing tokens can be raised above `floor`.
///
/// # Errors
///
/// Returns [`ErrorKind::Unsupported`] if `floor` is 2^62 or more. The limit leaves room for later tokens in a signed
/// 64-bit integer.
pub fn check_token_floor(floor: FencingToken) -> Result<()> {
    if floor.value() < 1 << 62 {
        return Ok(());
    }
    let text = format!("cannot raise fencing tokens to {floor}: the value must be less than 2^62");
    Err(Error::new(ErrorKind::Unsupported, text))
}
