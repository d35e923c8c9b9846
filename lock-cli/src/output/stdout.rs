//! Standard output, whose reader may stop early.

use std::io::{self, Write};

use crate::output::{
    exit::{Failure, INTERNAL},
    stderr::escape_in_json,
};

pub(crate) fn print(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<u8, Failure> {
    let mut out = io::stdout().lock();
    match write(&mut out).and_then(|()| out.flush()) {
        Ok(()) => Ok(0),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(0),
        Err(error) => Err(Failure::new(INTERNAL, format!("stdout: {error}"))),
    }
}

/// Writes a value as one line of JSON that is safe to show in a terminal.
pub(crate) fn write_json(out: &mut dyn Write, value: &serde_json::Value) -> io::Result<()> {
    writeln!(out, "{}", escape_in_json(&value.to_string()))
}
