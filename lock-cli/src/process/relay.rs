//! Copies the output of concurrent commands to polylock's own output, line by line.
//!
//! A task reads each pipe, and one thread for each of our two streams does the writes, which may block. While the queue
//! between them is full, a command that prints has to wait. Soon after the command has ended, the rest of its output is
//! dropped, so that finished runs do not pile up. A process that the command has left in the background can print much
//! later, so that time limit starts again whenever half of the queue has been copied.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, PipeWriter},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::MetadataExt,
    },
    pin::pin,
    sync::{Arc, LazyLock, OnceLock, mpsc},
    thread,
    time::Duration,
};

use futures_util::{FutureExt, future::FusedFuture};
use polylock::backend::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    net::unix::pipe,
    sync::{Semaphore, SemaphorePermit},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::output::{exit, stderr};

/// The maximum length of a line that is prefixed with the job's name. A longer line is split, and each part gets the
/// prefix.
const MAX_LINE: u64 = 64 * 1024;

/// The maximum length of a line without a prefix. A longer line is written in parts, between which the lines of other
/// commands can appear.
const MAX_RAW_LINE: u64 = 1024 * 1024;

/// How many bytes may be queued for each stream. Each line counts as its length plus [`LINE_OVERHEAD`].
const QUEUE: usize = 256 * 1024;
const LINE_OVERHEAD: usize = 64;

/// How many bytes are kept of the end of a command's output.
const TAIL: usize = 8 * 1024;

/// How long the output of a command that has ended waits for room in the queue.
const AFTER_THE_END: Duration = Duration::from_secs(5);

/// All pipes that are being read, and all lines that have not been written yet.
static PENDING: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);

static STDOUT: Stream = Stream::new(write_to_stdout);
static STDERR: Stream = Stream::new(stderr::write_in_turn);

/// The output of one run.
#[derive(Clone, Default)]
pub(crate) struct Relay {
    tail: Arc<Mutex<VecDeque<u8>>>,
    readers: TaskTracker,
    ended: CancellationToken,
}

/// Waits until the output of all commands has been written, and warns if a slow reader makes us drop some of it.
///
/// A process that a job has left in the background keeps its pipes open, so an idle second ends the wait too.
pub(crate) async fn output_copied() {
    let is_idle = || [&STDOUT, &STDERR].iter().all(|stream| stream.room.available_permits() == QUEUE);
    PENDING.close();
    for _ in 0..AFTER_THE_END.as_secs() {
        let was_idle = is_idle();
        if tokio::time::timeout(Duration::from_secs(1), PENDING.wait()).await.is_ok() || was_idle && is_idle()
        {
            return;
        }
    }
    if !is_idle() {
        exit::complain("the output of polylock is not read fast enough; the last lines are dropped");
    }
}

impl Relay {
    /// Returns a guard to keep for as long as COMMAND runs.
    pub(crate) fn while_running(&self) -> DropGuard {
        self.ended.clone().drop_guard()
    }

    /// Returns the end of what COMMAND has written to both of its streams.
    pub(crate) async fn tail(&self) -> Vec<u8> {
        self.readers.close();
        // Limit the wait, because a process that COMMAND has left in the background keeps the pipes open.
        let _ = tokio::time::timeout(AFTER_THE_END + Duration::from_secs(1), self.readers.wait()).await;
        let is_inside_a_character = |byte: &u8| byte & 0xc0 == 0x80;
        self.tail.lock().iter().copied().skip_while(is_inside_a_character).collect()
    }

    /// Returns the standard output and the standard error of COMMAND. Unless `is_raw`, each line begins with `name`.
    pub(super) fn open(&self, name: &str, is_raw: bool) -> io::Result<(PipeWriter, PipeWriter)> {
        let open = |stream: &'static Stream| {
            let (reader, writer) = io::pipe()?;
            let reader = pipe::Receiver::from_owned_fd(reader.into())?;
            let copy = self.clone().copy(reader, &stream.room, stream.queue()?, name.to_owned(), is_raw);
            PENDING.spawn(self.readers.track_future(copy));
            io::Result::Ok(writer)
        };
        Ok((open(&STDOUT)?, open(&STDERR)?))
    }

    async fn copy(
        self,
        pipe: pipe::Receiver,
        room: &'static Semaphore,
        queue: Queue,
        name: String,
        is_raw: bool,
    ) {
        let (prefix, longest) =
            if is_raw { (String::new(), MAX_RAW_LINE) } else { (format!("{name}: "), MAX_LINE) };
        let mut timeout = pin!(self.after_the_end().fuse());
        let mut copied = 0_usize;
        let (mut pipe, mut dropped) = (BufReader::with_capacity(2048, pipe), 0_u64);
        loop {
            let mut line = prefix.clone().into_bytes();
            let Ok(length @ 1..) = (&mut pipe).take(longest).read_until(b'\n', &mut line).await else {
                break;
            };
            self.remember(&line[prefix.len()..]);
            let continues = is_raw && length as u64 == longest;
            if !continues && !line.ends_with(b"\n") {
                line.push(b'\n');
            }
            let size = (line.len() + LINE_OVERHEAD).min(QUEUE) as u32;
            let place = if timeout.is_terminated() {
                room.try_acquire_many(size).ok()
            } else {
                tokio::select! {
                    biased;
                    place = room.acquire_many(size) => place.ok(),
                    () = &mut timeout => None,
                }
            };
            let Some(place) = place else {
                dropped += 1;
                continue;
            };
            drop(queue.send((line, place, PENDING.token())));
            copied += size as usize;
            if copied >= QUEUE / 2 {
                copied = 0;
                timeout.set(self.after_the_end().fuse());
            }
        }
        if dropped > 0 {
            exit::complain(&format!(
                "{name:?}: the output of polylock is not read fast enough; lines dropped: {dropped}"
            ));
        }
    }

    async fn after_the_end(&self) {
        self.ended.cancelled().await;
        tokio::time::sleep(AFTER_THE_END).await;
    }

    fn remember(&self, bytes: &[u8]) {
        let (mut tail, bytes) = (self.tail.lock(), &bytes[bytes.len().saturating_sub(TAIL)..]);
        let excess = (tail.len() + bytes.len()).saturating_sub(TAIL);
        tail.drain(..excess);
        tail.extend(bytes);
    }
}

type Queue = mpsc::Sender<(Vec<u8>, SemaphorePermit<'static>, TaskTrackerToken)>;

/// The standard output or the standard error of polylock.
struct Stream {
    write: fn(&[u8]) -> io::Result<()>,
    room: Semaphore,
    queue: OnceLock<Queue>,
}

impl Stream {
    const fn new(write: fn(&[u8]) -> io::Result<()>) -> Self {
        Self { write, room: Semaphore::const_new(QUEUE), queue: OnceLock::new() }
    }

    /// Returns the queue of the writer thread, and starts the thread on first use.
    fn queue(&'static self) -> io::Result<Queue> {
        if let Some(queue) = self.queue.get() {
            return Ok(queue.clone());
        }
        let (queue, lines): (Queue, _) = mpsc::channel();
        thread::Builder::new().name("output".into()).spawn(move || {
            let mut has_warned = false;
            for (line, _place, _pending) in lines {
                // Go on after an error, so that a closed stream or a full disk does not make a job fail.
                if let Err(error) = (self.write)(&line)
                    && !std::mem::replace(&mut has_warned, true)
                {
                    exit::complain(&format!("the output of jobs cannot be written, and is dropped: {error}"));
                }
            }
        })?;
        Ok(self.queue.get_or_init(|| queue).clone())
    }
}

/// Writes a line to standard output. After `2>&1`, the two streams must take turns, because a pipe mixes long writes
/// that happen at the same time.
fn write_to_stdout(line: &[u8]) -> io::Result<()> {
    static IS_STDERR: LazyLock<bool> = LazyLock::new(|| {
        identity(io::stdout().as_fd()).is_some_and(|stdout| Some(stdout) == identity(io::stderr().as_fd()))
    });
    if *IS_STDERR { stderr::write_in_turn(line) } else { stderr::write_all(io::stdout(), line) }
}

fn identity(stream: BorrowedFd<'_>) -> Option<(u64, u64)> {
    let file = File::from(stream.try_clone_to_owned().ok()?).metadata().ok()?;
    Some((file.dev(), file.ino()))
}
