//! Makes the answer of a script identify its request.
//!
//! The Redis protocol matches answers to requests only by their order. One surplus message from a server or a proxy
//! would therefore give each request the answer to the previous request, such as the grant of another lock.

use std::{
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use redis::Value;

/// Numbers the requests of one connection.
pub(crate) struct RequestIds(AtomicU32);

impl RequestIds {
    /// Creates a counter that starts at a random number. Connections need different IDs, because a proxy could mix up
    /// their answers.
    pub(crate) fn new() -> Self {
        Self(AtomicU32::new(RandomState::new().hash_one(()) as u32))
    }

    pub(crate) fn next(&self) -> u32 {
        self.0.fetch_add(1, Relaxed)
    }
}

/// Wraps a script, so that it takes a request ID as an additional last argument, and returns it with its answer.
///
/// The script may return an integer as a string of digits. The answer is then `ID:digits`, which costs the server less
/// than the usual `[ID, answer]`. Errors have no ID.
pub(crate) fn wrap(script: &str) -> String {
    format!(
        "local request = ARGV[#ARGV]
ARGV[#ARGV] = nil
local answer = (function()
{script}
end)()
if type(answer) == 'string' then return request .. ':' .. answer end
if type(answer) == 'table' and answer.err then return answer end
return {{request, answer}}"
    )
}

/// Returns what a [wrapped](wrap) script has returned, or `None` if this is not the answer to the request `id`.
pub(crate) fn answer_to(id: u32, reply: Value) -> Option<Value> {
    let (request, answer) = match reply {
        Value::BulkString(text) => {
            let (request, digits) = str::from_utf8(&text).ok()?.split_once(':')?;
            (request.parse(), Value::Int(digits.parse().ok()?))
        }
        Value::Array(pair) => {
            let Ok([Value::BulkString(request), answer]) = <[Value; 2]>::try_from(pair) else { return None };
            (str::from_utf8(&request).ok()?.parse(), answer)
        }
        _ => return None,
    };
    (request == Ok(id)).then_some(answer)
}
