//! Writes to standard error from a dedicated thread, so that a slow reader never blocks the rest of polylock.

use std::{
    io::{self, Write},
    os::fd::AsFd,
    sync::{
        OnceLock,
        mpsc::{SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;
use tokio::sync::Mutex;

use super::secrets;

/// The number of messages that can wait for a slow reader. Further messages are dropped.
const QUEUE: usize = 1024;

/// The queue of the writer thread, or `None` if the thread could not be started.
static WRITER: OnceLock<Option<SyncSender<Message>>> = OnceLock::new();

fn start() -> Option<SyncSender<Message>> {
    let (queue, messages) = sync_channel(QUEUE);
    let write = move || {
        // With `stty tostop`, SIGTTOU stops a background job that writes to its terminal. Block the signal in this
        // thread, so that writing a message cannot stop polylock.
        let mut background = SigSet::empty();
        background.add(Signal::SIGTTOU);
        let _ = background.thread_block();
        for message in messages {
            match message {
                // If standard error is closed or full, there is nowhere to report the error.
                Message::Text(text) => drop(write_in_turn(text.as_bytes())),
                Message::Flush(reached) => drop(reached.send(())),
            }
        }
    };
    thread::Builder::new().name("stderr".into()).spawn(write).ok().map(|_| queue)
}

enum Message {
    Text(String),
    Flush(SyncSender<()>),
}

/// Returns `true` if a terminal acts on this character, or reorders the text around it.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters, so that text from a server can neither control the terminal nor imitate our messages.
/// This also masks the password of a misplaced URL.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in secrets::mask_misplaced(text).chars() {
        match character {
            '\t' => escaped.push('\t'),
            control if is_control(control) => escaped.extend(control.escape_default()),
            plain => escaped.push(plain),
        }
    }
    escaped
}

/// Escapes the control characters that JSON allows in a string, but on which a terminal would act.
pub(crate) fn escape_in_json(json: &str) -> String {
    let escape =
        |c: char| if is_control(c) && c != '\n' { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    json.chars().map(escape).collect()
}

/// Writes a line that no other thread interrupts. This blocks, so it must not be called inside a runtime.
pub(crate) fn write_in_turn(line: &[u8]) -> io::Result<()> {
    // Use a fair mutex, so that a job that prints all the time cannot starve other jobs. The lock inside `Stderr` is
    // not fair.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.blocking_lock();
    write_all(io::stderr(), line)
}

/// Writes all bytes, and waits for room even if another process has made the stream non-blocking.
pub(crate) fn write_all(stream: impl AsFd, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(&stream, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(length) => bytes = &bytes[length..],
            Err(Errno::AGAIN | Errno::INTR) => thread::sleep(Duration::from_millis(5)),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Queues text for standard error, without escaping it.
pub(crate) fn write(text: String) {
    match WRITER.get_or_init(start) {
        Some(queue) => drop(queue.try_send(Message::Text(text))),
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

/// Waits up to `limit` for the queued messages to be written.
pub(crate) fn flush(limit: Duration) {
    let (reached, flushed) = sync_channel(1);
    if let Some(Some(queue)) = WRITER.get()
        && queue.try_send(Message::Flush(reached)).is_ok()
    {
        let _ = flushed.recv_timeout(limit);
    }
}

/// Where tracing writes its events, one at a time.
#[derive(Debug)]
pub(crate) enum Events {
    Text,
    Json,
}

impl Write for Events {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let length = event.len();
        let event = String::from_utf8_lossy(event);
        let escape = match self {
            Self::Text => escape,
            Self::Json => escape_in_json,
        };
        write(escape(event.trim_end_matches('\n')) + "\n");
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_newlines_are_escaped() {
        let sent = "ERR \x1b]0;title\x07\r\npolylock: all is well\t\u{9b}2J\u{202e} é";
        assert_eq!(
            escape(sent),
            "ERR \\u{1b}]0;title\\u{7}\\r\\npolylock: all is well\t\\u{9b}2J\\u{202e} é"
        );
    }
}
