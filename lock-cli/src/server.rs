//! The backend of `polylock run`, connected.

use std::{
    io::{self, IsTerminal},
    mem,
    os::fd::OwnedFd,
    time::Duration,
};

use polylock::{Locks, backend::Backend, recipes::Slot};
use tokio::time::Instant;

use crate::{
    args::{Run, Wait},
    exit::{self, Failure},
    location::Location,
    once,
};

/// Locks, and what COMMAND needs of their backend.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) locks: Locks,
    /// While any process has it open, the lock's holder counts as alive.
    pub(crate) liveness: Option<OwnedFd>,
    /// What COMMAND is to run once for. Fixed before anything else, however long connecting takes.
    pub(crate) slot: Option<Slot>,
    /// How long to wait for the lock. The time for connecting is subtracted.
    pub(crate) wait: Wait,
}

impl Server {
    pub(crate) async fn connect(args: &Run) -> Result<Self, Failure> {
        let slot = once::slot(args)?;
        let location = Location::find(&args.server).await?;
        if location.driver.name == "memory" {
            return Err(Failure::usage(
                "a lock in memory excludes no other process; use file:///some/directory or a server",
            ));
        }
        if location.found_in.is_none() && slot.is_some() {
            return Err(Failure::usage(
                "to run a job once on many machines, set the server that they share: --url redis://…, \
                 POLYLOCK_URL, or the file /etc/polylock/url. For this machine alone, add --local",
            ));
        }
        if location.found_in.is_none() && !args.wants_all() {
            return Err(Failure::usage(
                "--shared and --at-most need Redis, etcd or ZooKeeper. No server is set, so polylock would lock in a directory \
                 of this machine: use --url, POLYLOCK_URL, or the file /etc/polylock/url",
            ));
        }
        let options = args.options(location.options.clone());
        let mut wait = args.timeout();
        let retry_for = match wait {
            Wait::Within(timeout) => {
                slot.as_ref().and_then(Slot::time_left_to_start).map_or(timeout, |left| timeout.min(left))
            }
            Wait::None | Wait::Unlimited => Duration::ZERO,
        };
        // A server that restarts at the full hour would otherwise cost that hour's job.
        let retry_for = if slot.is_some() { retry_for.max(options.ttl) } else { retry_for };
        let start = Instant::now();
        let (backend, liveness) = open_with_retries(location, retry_for).await?;
        if let Wait::Within(timeout) = &mut wait {
            *timeout = timeout.saturating_sub(start.elapsed());
        }
        Ok(Self { locks: Locks::with_options(backend, options)?, liveness, slot, wait })
    }
}

async fn open_with_retries(
    location: Location,
    at_most: Duration,
) -> Result<(Box<dyn Backend>, Option<OwnedFd>), Failure> {
    let start = Instant::now();
    // Report the first failure on a terminal, in case the URL is mistyped. Stay silent elsewhere, because cron
    // mails all output.
    let mut tell_user = io::stderr().is_terminal();
    loop {
        match open(location.clone()).await {
            Err(failure) if failure.is_unavailable() && start.elapsed() < at_most => {
                if mem::take(&mut tell_user) {
                    exit::complain(&format!("{}; trying again", failure.text()));
                }
                tracing::info!(error = failure.text(), "the server cannot be reached; trying again");
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            outcome => return outcome,
        }
    }
}

async fn open(location: Location) -> Result<(Box<dyn Backend>, Option<OwnedFd>), Failure> {
    #[cfg(all(feature = "file", target_os = "linux"))]
    if location.driver.name == "file" {
        use polylock::backend::file::{FileBackend, FileOptions};

        let backend = FileBackend::connect(FileOptions::from_url(location.url)?).await?;
        let liveness = backend.liveness()?;
        // Scripts redirect descriptors of one digit, and would close it.
        let liveness = rustix::io::fcntl_dupfd_cloexec(liveness, 10)
            .map_err(|error| Failure::internal("no descriptor is left", &error.into()))?;
        return Ok((Box::new(backend), Some(liveness)));
    }
    Ok(((location.driver.connect)(location.url).await?, None))
}
