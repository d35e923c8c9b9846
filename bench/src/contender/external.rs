//! Controls the process of a lock library in another language, which is called a peer. `bench/peers/loops.py` describes
//! the commands.

use std::{ops::Range, process::Stdio, sync::Arc, time::Duration};

use async_trait::async_trait;
use tempfile::TempDir;
use tokio::{process::Command, sync::Mutex};

use crate::{
    child::{Hold, Program},
    contender::{Client, Lock},
    failure::{Failure, Result},
    process,
};

/// How long to wait for a peer to start or reply. A JVM starts slowly on a busy machine.
const START: Duration = Duration::from_secs(30);

/// A peer's process.
pub(crate) struct ExternalClient(Arc<Mutex<PeerProcess>>);

struct PeerProcess {
    program: Program,
    _folder: TempDir,
}

impl PeerProcess {
    async fn ask(&mut self, instruction: &str, limit: Duration) -> Result<Vec<String>> {
        self.program.send(instruction).await?;
        self.answer(limit).await
    }

    /// Reads lines until one contains only a dot.
    async fn answer(&mut self, limit: Duration) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        loop {
            match self.program.line(limit).await? {
                dot if dot == "." => return Ok(lines),
                line => lines.push(line),
            }
        }
    }
}

impl ExternalClient {
    /// Starts a peer, and waits until it is ready. `folder` contains the peer's files, and is kept as long as the
    /// process.
    pub(crate) async fn start(mut command: Command, folder: TempDir) -> Result<Self> {
        let mut process =
            PeerProcess { program: Program::start(command.stderr(Stdio::null()))?, _folder: folder };
        process.answer(START).await?;
        Ok(Self(Arc::new(Mutex::new(process))))
    }

    /// Runs one thread per name. Returns the number of acquire-release pairs and the CPU time of the process.
    pub(crate) async fn throughput(
        &self,
        name: &str,
        tasks: usize,
        span: Duration,
    ) -> Result<(u64, Duration)> {
        let mut process = self.0.lock().await;
        let id: Vec<_> = process.program.id().into_iter().collect();
        let before = process::cpu_time(&id).unwrap_or_default();
        let instruction = format!("throughput {name} {tasks} {}", span.as_secs_f64());
        let answer = process.ask(&instruction, span + START).await?;
        let cpu = process::cpu_time(&id).unwrap_or_default().saturating_sub(before);
        let count = answer.first().ok_or_else(|| Failure::new("the peer did not report a count"))?;
        Ok((count.parse()?, cpu))
    }

    /// Runs one thread per waiter until `end`.
    pub(crate) async fn contend(&self, name: &str, waiters: Range<usize>, end: u64) -> Result<Vec<Hold>> {
        let instruction = format!("contend {name} {} {} {end}", waiters.start, waiters.end);
        let span = Duration::from_nanos(end.saturating_sub(crate::measure::now()));
        let holds = self.0.lock().await.ask(&instruction, span + START).await?;
        holds.iter().map(|line| hold(line)).collect()
    }
}

/// Parses a line of the form `waiter asked acquired released`.
fn hold(line: &str) -> Result<Hold> {
    let numbers: Vec<u64> = line.split(' ').map(str::parse).collect::<std::result::Result<_, _>>()?;
    match numbers[..] {
        [waiter, asked, acquired, released] => {
            Ok(Hold { waiter: usize::try_from(waiter)?, asked, acquired, released })
        }
        _ => Err(Failure::new(format!("cannot parse the peer's output: {line}"))),
    }
}

#[async_trait]
impl Client for ExternalClient {
    fn lock(&self, name: &str) -> Result<Box<dyn Lock>> {
        Ok(Box::new(ExternalLock { process: self.0.clone(), name: name.into() }))
    }

    fn external(&self) -> Option<&ExternalClient> {
        Some(self)
    }
}

struct ExternalLock {
    process: Arc<Mutex<PeerProcess>>,
    name: String,
}

#[async_trait]
impl Lock for ExternalLock {
    async fn acquire(&mut self) -> Result {
        self.pair().await.map(drop)
    }

    async fn release(&mut self) -> Result {
        Ok(())
    }

    async fn pair(&mut self) -> Result<(u64, u64)> {
        let answer = self.process.lock().await.ask(&format!("pair {}", self.name), START).await?;
        let mut times = answer.first().map(|line| line.split(' ').map(str::parse)).into_iter().flatten();
        match (times.next(), times.next()) {
            (Some(acquire), Some(release)) => Ok((acquire?, release?)),
            _ => Err(Failure::new("the peer did not report its timings")),
        }
    }
}
