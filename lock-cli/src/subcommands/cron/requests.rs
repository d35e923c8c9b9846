//! Translates signals into requests to reload or stop `polylock cron`.
//!
//! A container inherits its stop signal from its base image: QUIT from nginx and PHP-FPM, WINCH from Apache, INT from
//! PostgreSQL, and USR1 from HAProxy. QUIT drains as TERM does.
//!
//! INT, WINCH and USR1 need `--stop-signal`, because they also arrive for other reasons. People send INT to interrupt
//! the jobs, and `docker run` forwards WINCH when its window is resized, even to a container without a terminal.

use rustix::process::Signal;

use crate::{
    output::exit::{self, Exit, Failure},
    process::Signals,
};

pub(super) struct Requests {
    signals: Signals,
    stop_signal: Option<Signal>,
    /// The signal that began the stop.
    first: Option<Signal>,
}

pub(super) enum Request {
    Reload,
    /// Start no more runs, and send this signal to the runs in progress. TERM lets them finish.
    Stop(Signal),
}

impl Requests {
    pub(super) fn catch(stop_signal: Option<Signal>) -> Result<Self, Failure> {
        let mut signals = Signals::ending()?;
        if !signals.catches(Signal::HUP) {
            exit::complain(
                "HUP cannot reload the crontab, because polylock was started with that signal ignored, as under \
                 nohup; restart polylock after you edit the file",
            );
        }
        if stop_signal == Some(Signal::WINCH) {
            signals
                .add(Signal::WINCH)
                .map_err(|error| Failure::internal("signals cannot be caught", &error))?;
        }
        Ok(Self { signals, stop_signal, first: None })
    }

    /// Waits for the next request. If the future is dropped, no request is lost.
    pub(super) async fn next(&mut self) -> Request {
        loop {
            let signal = match self.signals.next().await {
                Signal::HUP if self.first.is_some() => {
                    exit::complain("HUP is ignored, because polylock is stopping");
                    continue;
                }
                Signal::HUP => return Request::Reload,
                signal @ (Signal::USR1 | Signal::USR2) if self.stop_signal != Some(signal) => {
                    let name = if signal == Signal::USR1 { "USR1" } else { "USR2" };
                    exit::complain(&format!(
                        "{name} is ignored; HUP reloads the crontab, and TERM stops polylock"
                    ));
                    continue;
                }
                signal => signal,
            };
            // Only a different signal escalates the stop, because one signal often arrives twice: once for the process
            // group, and once forwarded by a parent.
            let follows_another = *self.first.get_or_insert(signal) != signal;
            return Request::Stop(match signal {
                Signal::INT if self.stop_signal != Some(signal) => signal,
                Signal::INT | Signal::QUIT if follows_another => signal,
                _ => Signal::TERM,
            });
        }
    }

    /// Returns how polylock exits after the stop. A shell ends its script only if the command dies of INT or QUIT.
    pub(super) fn exit(&self) -> Exit {
        match self.first {
            Some(signal @ (Signal::INT | Signal::QUIT)) => Exit::Signal(signal.as_raw()),
            _ => Exit::Code(0),
        }
    }
}
