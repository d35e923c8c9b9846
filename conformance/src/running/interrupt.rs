//! Lets the suite clean up before SIGINT or SIGTERM ends the test program.

use std::{
    io, process,
    sync::{LazyLock, RwLock},
    thread,
};

use lock_core::{Error, ErrorKind, Result};
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

// This state is global, because a signal concerns all tests of the process, and Tokio cannot remove a signal handler.
static INTERRUPTED: LazyLock<io::Result<CancellationToken>> = LazyLock::new(listen);
static RUNS: RwLock<()> = RwLock::new(());

/// Calls `run` with a token that a signal cancels. After a signal, the process exits once all such calls have returned.
pub(super) fn deferring_exit<T>(run: impl FnOnce(&CancellationToken) -> Result<T>) -> Result<T> {
    let failed = |error| Error::new(ErrorKind::Internal, format!("cannot handle signals: {error}"));
    let _running = RUNS.read();
    run(INTERRUPTED.as_ref().map_err(failed)?)
}

fn listen() -> io::Result<CancellationToken> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let interrupted = CancellationToken::new();
    let stop = interrupted.clone();
    thread::Builder::new().name("signals".into()).spawn(move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        });
        stop.cancel();
        let _all_ended = RUNS.write();
        process::exit(128 + kind.as_raw_value());
    })?;
    Ok(interrupted)
}
