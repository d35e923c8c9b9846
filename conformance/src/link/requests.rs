use std::collections::BTreeMap;

/// Counts of the traffic on a client's link.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    /// The number of requests that the client has sent.
    pub(crate) total: u64,
    /// How many connections were opened.
    pub(crate) connections: u64,
    /// How often the server has answered, whether or not the client got to see it.
    pub(crate) replies: u64,
    words: BTreeMap<String, u64>,
}

impl Requests {
    /// Returns the number of requests that start with this upper-case word: a Redis command, or `ACQUIRE`,
    /// `RENEW` or `RELEASE` for backends without TCP.
    pub(crate) fn of(&self, word: &str) -> u64 {
        self.words.get(word).copied().unwrap_or(0)
    }

    pub(super) fn count(&mut self, word: &str) {
        self.total += 1;
        *self.words.entry(word.to_owned()).or_default() += 1;
    }
}

/// The copy of a request.
#[derive(Debug)]
pub(crate) struct Tapped {
    pub(crate) bytes: Vec<u8>,
    /// The value of [`Requests::replies`] when the request was sent.
    pub(crate) replies: u64,
}

/// One request on its way to the server.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) word: String,
    pub(super) bytes: Vec<u8>,
}

impl Request {
    /// Returns `true` for a driver's own traffic: ZooKeeper pings, and HTTP/2 frames without data.
    pub(super) fn is_ping(&self) -> bool {
        self.word == NOTHING || self.bytes == *b"\x00\x00\x00\x08\xff\xff\xff\xfe\x00\x00\x00\x0b"
    }
}

/// The placeholder that replaces the command name for traffic that is not a request.
const NOTHING: &str = "-";

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Splits a client's data into requests: Redis arrays of bulk strings, or HTTP/2 data frames with one gRPC
/// message each. For other protocols, each chunk counts as one request.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    bytes: Vec<u8>,
    http2: bool,
    /// Whether the connection began with a protocol other than Redis or HTTP/2. Its later chunks must not be parsed,
    /// because they can look like Redis arrays: a MySQL packet of 12,586 bytes starts with `*1`.
    is_other: bool,
}

impl Splitter {
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<Request> {
        self.bytes.extend_from_slice(chunk);
        let mut requests = Vec::new();
        while !self.bytes.is_empty() {
            let found = if self.http2 {
                frame(&self.bytes)
            } else if !self.is_other && is_array(&self.bytes) {
                array(&self.bytes)
            } else if self.bytes.starts_with(PREFACE) {
                self.http2 = true;
                Some((NOTHING.into(), PREFACE.len()))
            } else {
                self.is_other = true;
                Some((String::new(), self.bytes.len()))
            };
            let Some((word, end)) = found else { break };
            let rest = self.bytes.split_off(end);
            requests.push(Request { word, bytes: std::mem::replace(&mut self.bytes, rest) });
        }
        requests
    }
}

/// Returns a placeholder for the command name, and the length of the first HTTP/2 frame. Returns `None` if the frame is
/// incomplete.
fn frame(bytes: &[u8]) -> Option<(String, usize)> {
    let [a, b, c, kind, ..] = *bytes else { return None };
    let length = u32::from_be_bytes([0, a, b, c]) as usize;
    let end = length + 9;
    bytes.get(..end)?;
    let asks = kind == 0 && length > 0;
    Some((if asks { String::new() } else { NOTHING.into() }, end))
}

/// Returns `true` if this can be the start of a Redis array. Packets of other protocols also start with an
/// asterisk if their length prefix is 42.
fn is_array(bytes: &[u8]) -> bool {
    bytes[0] == b'*' && bytes.get(1).is_none_or(u8::is_ascii_digit)
}

/// Returns the command name and the length in bytes of the first Redis array, or `None` if the array is incomplete.
fn array(bytes: &[u8]) -> Option<(String, usize)> {
    let (count, mut at) = header(bytes, 0)?;
    let mut word = None;
    for _ in 0..count {
        let (length, start) = header(bytes, at)?;
        at = start + length + 2;
        let text = bytes.get(start..at)?;
        word.get_or_insert_with(|| String::from_utf8_lossy(&text[..length]).to_ascii_uppercase());
    }
    Some((word.unwrap_or_default(), at))
}

/// Parses a line such as `*3\r\n`, and returns its number and the offset of the next line.
fn header(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let line = bytes.get(at + 1..)?;
    let end = line.iter().position(|&byte| byte == b'\r')?;
    line.get(end + 1)?;
    let number = std::str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    Some((number, at + 1 + end + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_found_however_the_bytes_are_cut() {
        let ping = b"*1\r\n$4\r\nping\r\n";
        let get = b"*2\r\n$3\r\nGET\r\n$5\r\na\r\nb*\r\n";
        let stream = [ping.as_slice(), get, ping].concat();
        for size in 1..stream.len() {
            let mut splitter = Splitter::default();
            let requests: Vec<_> = stream.chunks(size).flat_map(|chunk| splitter.push(chunk)).collect();
            let words: Vec<_> = requests.iter().map(|request| request.word.as_str()).collect();
            assert_eq!(words, ["PING", "GET", "PING"]);
            let bytes: Vec<_> = requests.into_iter().flat_map(|request| request.bytes).collect();
            assert_eq!(bytes, stream);
        }
    }

    #[test]
    fn only_data_frames_count_as_http_2_requests() {
        let data = b"\x00\x00\x02\x00\x00\x00\x00\x00\x01hi";
        let end = b"\x00\x00\x00\x00\x01\x00\x00\x00\x01";
        let ping = b"\x00\x00\x08\x06\x01\x00\x00\x00\x0012345678";
        let stream = [PREFACE, data, end, ping, data].concat();
        for size in PREFACE.len()..stream.len() {
            let mut splitter = Splitter::default();
            let requests: Vec<_> = stream.chunks(size).flat_map(|chunk| splitter.push(chunk)).collect();
            let is_request: Vec<_> = requests.iter().map(|request| !request.is_ping()).collect();
            assert_eq!(is_request, [false, true, false, false, true]);
            let bytes: Vec<_> = requests.into_iter().flat_map(|request| request.bytes).collect();
            assert_eq!(bytes, stream);
        }
    }

    #[test]
    fn another_protocol_passes_chunk_by_chunk() {
        let mut splitter = Splitter::default();
        for chunk in [b"*\x00\x00\x00", b"\x00\x01*3", b"*1\x00\x00"] {
            let requests = splitter.push(chunk);
            assert_eq!(requests, [Request { word: String::new(), bytes: chunk.to_vec() }]);
        }
    }
}
