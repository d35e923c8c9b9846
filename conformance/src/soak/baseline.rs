use std::{fs, io, sync::Arc};

use lock_core::backend::BackgroundThread;
use tokio::runtime::Handle;

use crate::Server;

/// How many extra connections are allowed for the probe, the client that measures response times. A leak of one
/// connection per round still exceeds this limit soon.
const PROBE_CONNECTIONS: usize = 4;

/// How many extra tasks the probe's connections may run.
const PROBE_TASKS: usize = 8;

/// How much the memory may grow without a leak, because the allocator keeps much of what the largest round needed.
const KEPT_MEBIBYTES: usize = 128;

/// The resources that were in use before the first round.
#[derive(Clone, Debug)]
pub(super) struct Baseline {
    /// Keeps the background thread running, because shutting it down would hide leaked tasks.
    _background: Arc<BackgroundThread>,
    /// The connections of the server.
    connections: usize,
    /// The tasks of this process, on the current runtime and on the background thread.
    tasks: usize,
    /// The resident memory of this process.
    mebibytes: usize,
}

impl Baseline {
    pub(super) fn measure(server: &dyn Server) -> io::Result<Self> {
        let background = BackgroundThread::shared().map_err(io::Error::other)?;
        let runtimes = [&Handle::current(), background.runtime()];
        let tasks = runtimes.iter().map(|runtime| runtime.metrics().num_alive_tasks()).sum();
        Ok(Self {
            _background: background,
            connections: connections(server)?,
            tasks,
            mebibytes: resident_mebibytes()?,
        })
    }

    /// Measures again, and describes each resource that has grown by more than is normal.
    pub(super) fn leaks(&self, server: &dyn Server) -> io::Result<Vec<String>> {
        let now = Self::measure(server)?;
        let resources = [
            ("connections", now.connections, self.connections, PROBE_CONNECTIONS),
            ("tasks", now.tasks, self.tasks, PROBE_TASKS),
            ("MiB of memory", now.mebibytes, self.mebibytes, KEPT_MEBIBYTES),
        ];
        let leaks = resources.into_iter().filter(|(_, now, before, normal)| *now > before + normal);
        Ok(leaks.map(|(what, now, before, _)| format!("{now} {what} instead of {before}")).collect())
    }
}

fn connections(server: &dyn Server) -> io::Result<usize> {
    let Some(address) = server.wire() else { return Ok(0) };
    let port = format!(":{:04X}", address.port());
    let table = fs::read_to_string("/proc/net/tcp")?;
    let is_open = |line: &&str| {
        let mut words = line.split_whitespace().skip(1);
        words.next().is_some_and(|local| local.ends_with(&port)) && words.nth(1) == Some("01")
    };
    Ok(table.lines().filter(is_open).count())
}

fn resident_mebibytes() -> io::Result<usize> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok());
    Ok(kibibytes.ok_or_else(|| io::Error::other("/proc/self/status has no RssAnon"))? / 1024)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, hint::black_box};

    use super::*;
    use crate::servers::Directory;

    #[tokio::test]
    async fn leaked_tasks_and_memory_are_found() {
        let (server, background) = (Directory::new("file").unwrap(), BackgroundThread::shared().unwrap());
        let baseline = Baseline::measure(&server).unwrap();
        let leaks = || baseline.leaks(&server).unwrap().join(", ");
        assert_eq!(leaks(), "");
        // Spawn tasks on both runtimes, so that only their sum exceeds the limit.
        for _ in 0..PROBE_TASKS {
            tokio::spawn(pending::<()>());
            background.runtime().spawn(pending::<()>());
        }
        assert!(leaks().contains("tasks") && !leaks().contains("memory"), "{}", leaks());
        let _memory = black_box(vec![1_u8; (KEPT_MEBIBYTES + 32) << 20]);
        assert!(leaks().contains("memory"), "{}", leaks());
    }
}
