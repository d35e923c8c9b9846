use std::{
    io::{IsTerminal, Write, stderr},
    time::{Duration, Instant},
};

/// Shows the progress of a soak: one updating line on a terminal, and periodic lines otherwise.
#[derive(Debug)]
pub(super) struct Progress {
    name: &'static str,
    start: Instant,
    length: Duration,
    terminal: bool,
    last: Option<Instant>,
}

impl Progress {
    pub(super) fn new(name: &'static str, length: Duration) -> Self {
        Self { name, start: Instant::now(), length, terminal: stderr().is_terminal(), last: None }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    pub(super) fn is_over(&self) -> bool {
        self.elapsed() >= self.length
    }

    pub(super) fn show(&mut self, text: &str) {
        let pause = if self.terminal { Duration::from_millis(200) } else { Duration::from_secs(30) };
        if self.last.is_some_and(|last| last.elapsed() < pause) {
            return;
        }
        self.last = Some(Instant::now());
        let seconds =
            |time: Duration| humantime::format_duration(Duration::from_secs(time.as_secs())).to_string();
        let line = format!("{}: {} of {}, {text}", self.name, seconds(self.elapsed()), seconds(self.length));
        let (begin, end) = if self.terminal { ("\r\x1b[K", "") } else { ("", "\n") };
        let _ = write!(stderr(), "{begin}{line}{end}");
    }

    /// Ends the progress line, so that later output does not overwrite it.
    pub(super) fn end(&self) {
        if self.terminal {
            eprintln!();
        }
    }
}
