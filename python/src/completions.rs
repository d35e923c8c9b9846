//! Notifies a Python event loop of finished calls through a socket.
//!
//! We avoid `pyo3-async-runtimes`, because it takes the GIL on a Rust thread. That could stall renewals while Python is
//! busy, or crash during interpreter shutdown.

use std::{
    io::{Read, Write},
    mem,
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixStream,
    },
    sync::Arc,
};

use polylock::backend::Mutex;
use pyo3::prelude::*;

use crate::{
    errors::{Failure, Result},
    process_bound::ProcessBound,
};

/// The numbers of the calls that have ended, for one event loop.
#[pyclass(frozen)]
pub(crate) struct Completions {
    queue: ProcessBound<Arc<Queue>>,
    /// The file descriptor that becomes readable when a call has ended.
    #[pyo3(get)]
    descriptor: RawFd,
}

struct Queue {
    numbers: Mutex<Vec<u64>>,
    writer: UnixStream,
    reader: UnixStream,
}

/// Adds its number to the queue when it is dropped.
pub(crate) struct Completion(Arc<Queue>, u64);

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (writer, reader) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let descriptor = reader.as_raw_fd();
        let queue = Arc::new(Queue { numbers: Mutex::default(), writer, reader });
        Ok(Self { queue: ProcessBound::new(queue), descriptor })
    }

    /// Removes and returns the numbers of the finished calls. A forked child gets an empty list, and does not read from
    /// the socket that it shares with its parent.
    fn take(&self) -> Vec<u64> {
        let Some(queue) = self.queue.get() else { return Vec::new() };
        // Drain the socket first. In the opposite order, we could consume the wakeup for a number that we have not
        // taken.
        let _ = (&queue.reader).read(&mut [0; 64]);
        mem::take(&mut queue.numbers.lock())
    }

    #[getter]
    fn is_inherited(&self) -> bool {
        self.queue.get().is_none()
    }
}

impl Completions {
    pub(crate) fn expect(&self, number: u64) -> Result<Completion> {
        Ok(Completion(self.queue.get().ok_or_else(Failure::inherited)?.clone(), number))
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let mut numbers = self.0.numbers.lock();
        numbers.push(self.1);
        let is_first = numbers.len() == 1;
        drop(numbers);
        if is_first {
            // The socket never fills, because there is one byte for each `take`.
            let _ = (&self.0.writer).write(&[0]);
        }
    }
}
