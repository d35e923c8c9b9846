use std::time::Duration;

use lock_core::backend::Moment;
use redis::Value;

/// The holder of a busy lock, as an acquire script reports it.
pub(crate) struct Holder {
    pub(crate) token: u64,
    /// The time until the holder's lease ends, or less if the lock may become free earlier without a notification.
    pub(crate) remaining: Duration,
    /// The time just before the acquire request was sent.
    pub(crate) sent: Moment,
}

impl Holder {
    /// Parses the answer `[token, remaining milliseconds]`.
    pub(crate) fn parse(answer: &[Value], sent: Moment) -> Option<Self> {
        let [Value::Int(token), Value::Int(remaining)] = answer else { return None };
        // Add a millisecond, because a key lives until the end of its last millisecond.
        let remaining = Duration::from_millis(u64::try_from(*remaining).ok()?.saturating_add(1));
        Some(Self { token: u64::try_from(*token).ok()?, remaining, sent })
    }
}
