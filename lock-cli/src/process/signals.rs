//! The signals that end a wait, or are passed on to COMMAND.

use std::{
    future, io,
    sync::LazyLock,
    task::{Context, Poll},
};

use rustix::process::Signal;
use tokio::{
    signal::unix::{Signal as Stream, SignalKind, signal},
    sync::broadcast::{self, error::RecvError},
};

use super::system;
use crate::output::exit::Failure;

/// Signals that would terminate polylock, and are passed on to COMMAND once it runs.
const ENDING: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// Further signals that are passed on to COMMAND. polylock does not catch them before COMMAND starts.
const OTHERS: [Signal; 3] = [Signal::TSTP, Signal::CONT, Signal::WINCH];

/// The signals for one COMMAND.
#[derive(Debug)]
pub(crate) enum Signals {
    /// The signals that this process catches itself.
    Caught(Vec<(Signal, Stream)>),
    /// The signals that `polylock cron` passes on to its jobs.
    Sent(broadcast::Receiver<Signal>),
}

impl Signals {
    /// Catches the signals that would end this process, except signals that were ignored at startup. A command under
    /// `nohup` must survive HUP, whether or not polylock runs it.
    pub(crate) fn ending() -> Result<Self, Failure> {
        static IGNORED: LazyLock<Vec<Signal>> = LazyLock::new(|| system::ignored_signals(&ENDING));
        let wanted = |signal: &Signal| !IGNORED.contains(signal);
        let streams: io::Result<_> = ENDING.into_iter().filter(wanted).map(catch).collect();
        streams.map(Self::Caught).map_err(|error| Failure::internal("signals cannot be caught", &error))
    }

    /// Returns another receiver of the terminating signals. It does not see signals that have already arrived.
    pub(crate) fn resubscribe(&self) -> Result<Self, Failure> {
        match self {
            Self::Caught(_) => Self::ending(),
            Self::Sent(receiver) => Ok(Self::Sent(receiver.resubscribe())),
        }
    }

    /// Returns `true` if this process catches the signal.
    pub(crate) fn catches(&self, signal: Signal) -> bool {
        matches!(self, Self::Caught(streams) if streams.iter().any(|(caught, _)| *caught == signal))
    }

    /// Starts catching the signals in [`OTHERS`] too.
    pub(crate) fn add_others(&mut self) -> io::Result<()> {
        OTHERS.into_iter().try_for_each(|signal| self.add(signal))
    }

    /// Catches one more signal, from now on.
    pub(crate) fn add(&mut self, signal: Signal) -> io::Result<()> {
        if let Self::Caught(streams) = self {
            streams.push(catch(signal)?);
        }
        Ok(())
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, no signal is lost.
    pub(crate) async fn next(&mut self) -> Signal {
        match self {
            Self::Caught(streams) => future::poll_fn(|context| poll(streams, context)).await,
            Self::Sent(receiver) => loop {
                match receiver.recv().await {
                    Ok(signal) => return signal,
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => future::pending().await,
                }
            },
        }
    }
}

fn poll(streams: &mut [(Signal, Stream)], context: &mut Context<'_>) -> Poll<Signal> {
    for (signal, stream) in streams {
        if let Poll::Ready(Some(())) = stream.poll_recv(context) {
            return Poll::Ready(*signal);
        }
    }
    Poll::Pending
}

/// Whether the signal asks a command to end.
pub(crate) fn is_ending(signal: Signal) -> bool {
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT].contains(&signal)
}

fn catch(signal_: Signal) -> io::Result<(Signal, Stream)> {
    Ok((signal_, signal(SignalKind::from_raw(signal_.as_raw()))?))
}
