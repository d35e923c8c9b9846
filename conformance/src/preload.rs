//! Small C libraries that change how the system looks to a single process, through `LD_PRELOAD`.

use std::{
    io::{self, Write},
    path::Path,
    process::{Command, Stdio},
};

/// Compiles a shared library with `cc`, which the Rust toolchain already needs as its linker.
pub(crate) fn compile_library(source: &str, library: &Path) -> io::Result<()> {
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-x", "c", "-o"]).arg(library).arg("-");
    let mut compiler = compiler.stdin(Stdio::piped()).spawn().map_err(|error| {
        io::Error::new(error.kind(), format!("cannot run `cc` to compile {library:?}: {error}"))
    })?;
    if let Some(mut input) = compiler.stdin.take() {
        input.write_all(source.as_bytes())?;
    }
    let status = compiler.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("`cc` failed to compile {library:?}: {status}")))
    }
}
