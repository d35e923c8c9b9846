use std::{
    fs, io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

use crate::preload::compile_library;

/// An adjustable wall clock for one server process. The machine's clock is not changed.
///
/// A small preloaded library overrides the C library's clock.
#[derive(Debug)]
pub(super) struct WallClock {
    library: PathBuf,
    offset: PathBuf,
    millis: i64,
}

impl WallClock {
    /// Compiles the library in this directory.
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        let (library, offset) = (directory.join("clock.so"), directory.join("clock"));
        fs::write(&offset, 0_i64.to_ne_bytes())?;
        compile_library(include_str!("clock.c"), &library)?;
        Ok(Self { library, offset, millis: 0 })
    }

    /// Makes `command` use this clock.
    pub(super) fn apply_to(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("SUITE_CLOCK", &self.offset);
    }

    pub(super) fn step(&mut self, seconds: i64) -> io::Result<()> {
        self.millis = self.millis.saturating_add(seconds.saturating_mul(1000));
        // Write in place, because the server has mapped the file.
        fs::OpenOptions::new().write(true).open(&self.offset)?.write_all_at(&self.millis.to_ne_bytes(), 0)
    }
}
