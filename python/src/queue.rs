use std::{
    io::{self, Write},
    mem,
    os::{
        fd::{IntoRawFd, RawFd},
        unix::net::UnixStream,
    },
};

use polylock::backend::Mutex;

/// Passes items to Python without the GIL. A socket becomes readable when there are some.
pub(crate) struct Queue<T> {
    items: Mutex<Vec<T>>,
    socket: UnixStream,
}

impl<T> Queue<T> {
    /// Also returns the end of the socket from which Python reads. Python must close it.
    pub(crate) fn open() -> io::Result<(Self, RawFd)> {
        let (socket, reader) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        Ok((Self { items: Mutex::default(), socket }, reader.into_raw_fd()))
    }

    /// Adds an item, unless there are `limit` already.
    pub(crate) fn push(&self, item: T, limit: usize) {
        let mut items = self.items.lock();
        if items.len() >= limit {
            return;
        }
        items.push(item);
        let is_first = items.len() == 1;
        drop(items);
        if is_first {
            // If this fails, the socket is full and so readable, or nobody reads it any more.
            let _ = (&self.socket).write(&[0]);
        }
    }

    /// Takes all items. Read from the socket before, or the signal for a later item may be lost.
    pub(crate) fn take(&self) -> Vec<T> {
        mem::take(&mut self.items.lock())
    }
}
