use std::pin::pin;

use lock_core::backend::{Mutex, reconnect_pause};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// How many connections may be opened to an unresponsive server before the backoff begins.
const BURST: u32 = 4;

/// Decides which connection a request uses, and when a new one may be opened.
///
/// In HTTP/1, cancelling a request closes its connection. Without a limit, every retry would open another connection to
/// an unresponsive server.
#[derive(Debug)]
pub(crate) struct Pool<C> {
    state: Mutex<State<C>>,
    responded: Notify,
}

#[derive(Debug)]
struct State<C> {
    idle: Vec<C>,
    /// How many connections were opened since the server last responded.
    opened: u32,
    next_opening: Instant,
}

/// A guard for one request. Dropping it without an answer closes the idle connections, because they may be dead too,
/// and trying each of them would cost a timeout.
pub(crate) struct Turn<'a, C> {
    pool: &'a Pool<C>,
    is_answered: bool,
}

impl<C> Pool<C> {
    /// Returns an idle connection that is still usable, or `None` if the caller may open one.
    pub(crate) async fn take(&self, is_usable: impl Fn(&C) -> bool + Send + Sync) -> (Turn<'_, C>, Option<C>)
    where
        C: Send,
    {
        loop {
            let mut responded = pin!(self.responded.notified());
            responded.as_mut().enable();
            let taken = self.state.lock().take(&is_usable);
            match taken {
                Ok(idle) => return (Turn { pool: self, is_answered: false }, idle),
                Err(next_opening) => drop(timeout_at(next_opening, responded).await),
            }
        }
    }

    fn note_response(&self, idle: Option<C>) {
        let mut state = self.state.lock();
        state.idle.extend(idle);
        (state.opened, state.next_opening) = (0, Instant::now());
        drop(state);
        self.responded.notify_waiters();
    }
}

impl<C> Default for Pool<C> {
    fn default() -> Self {
        let state = State { idle: Vec::new(), opened: 0, next_opening: Instant::now() };
        Self { state: Mutex::new(state), responded: Notify::new() }
    }
}

impl<C> State<C> {
    /// Returns an idle connection, `None` if the caller may open a new one, or `Err` with the time at which to try
    /// again.
    fn take(&mut self, is_usable: impl Fn(&C) -> bool) -> Result<Option<C>, Instant> {
        self.idle.retain(is_usable);
        let (idle, now) = (self.idle.pop(), Instant::now());
        if idle.is_none() {
            if now < self.next_opening {
                return Err(self.next_opening);
            }
            self.opened = self.opened.saturating_add(1);
            self.next_opening = now + reconnect_pause(self.opened.saturating_sub(BURST));
        }
        Ok(idle)
    }
}

impl<C> Turn<'_, C> {
    /// Records that the server has answered, and returns `connection` to the pool.
    pub(crate) fn answered(mut self, connection: Option<C>) {
        self.is_answered = true;
        self.pool.note_response(connection);
    }

    /// Records that the connection was refused or broke. This resets the backoff, so that other requests fail quickly
    /// too.
    pub(crate) fn failed(self) {
        self.pool.note_response(None);
    }
}

impl<C> Drop for Turn<'_, C> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.pool.state.lock().idle.clear();
        }
    }
}
