use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::Path,
    time::Duration,
};

use serde::Serialize;

use crate::history::HoldId;

/// Writes the history of a soak, for checkers that run afterwards. The README describes the format.
#[derive(Debug, Default)]
pub(super) struct HistoryFile {
    /// The open file, or `None` after the file was closed or a write has failed.
    file: Option<BufWriter<File>>,
    error: Option<io::Error>,
}

/// One line of the file.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(super) enum Line<'a> {
    Round {
        seed: u64,
        at: Time,
    },
    Grant {
        hold: HoldId,
        client: usize,
        lock: &'a str,
        shares: u64,
        token: u64,
        asked: Time,
        at: Time,
        valid_until: Time,
    },
    Release {
        hold: HoldId,
        at: Time,
        valid_until: Time,
    },
    Loss {
        hold: HoldId,
        at: Time,
    },
    Exit {
        hold: HoldId,
        at: Time,
    },
    Fault {
        what: &'a str,
        at: Time,
    },
    Healed {
        at: Time,
    },
}

/// A time of the boot clock, in nanoseconds.
#[derive(Debug, Serialize)]
pub(super) struct Time(u64);

impl From<Duration> for Time {
    fn from(since_start: Duration) -> Self {
        Self(since_start.as_nanos().try_into().unwrap_or(u64::MAX))
    }
}

impl HistoryFile {
    /// Creates the file and its folder. An earlier history is replaced.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        Ok(Self { file: Some(BufWriter::new(File::create(path)?)), error: None })
    }

    /// Appends a line. If the write fails, [`close`](Self::close) returns the error.
    pub(super) fn write(&mut self, line: &Line<'_>) {
        let Some(file) = &mut self.file else { return };
        let written = serde_json::to_writer(&mut *file, line).map_err(io::Error::from);
        if let Err(error) = written.and_then(|()| writeln!(file)) {
            *self = Self { file: None, error: Some(error) };
        }
    }

    /// Completes the file. Later lines are ignored.
    pub(super) fn close(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)?;
        self.file.take().map_or(Ok(()), |mut file| file.flush())
    }
}
