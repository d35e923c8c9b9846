//! Keeps the events of `tracing` flowing to the crate `log`.
//!
//! `tracing` forwards its events to `log` only until a subscriber is used anywhere in the process. The check for
//! cancelled commits needs a subscriber, so it would silence a program that only has a logger such as `env_logger`.

use std::fmt::{self, Write};

use tracing::{Event, Level, Metadata, Subscriber, dispatcher, field::Field, span, subscriber::Interest};

/// Installs a subscriber that forwards events to `log`, if the program has a logger and has never used a subscriber.
pub(crate) fn install_if_needed() {
    if !dispatcher::has_been_set() && log::max_level() != log::LevelFilter::Off {
        // This fails only if another thread has just installed a subscriber, which then receives the events.
        let _ = tracing::subscriber::set_global_default(LogBridge);
    }
}

struct LogBridge;

impl Subscriber for LogBridge {
    /// Keeps `tracing` from caching whether an event is enabled, because the logger's filter can change.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span() && log::log_enabled!(target: metadata.target(), level(metadata))
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        let metadata = event.metadata();
        log::logger().log(
            &log::Record::builder()
                .level(level(metadata))
                .target(metadata.target())
                .module_path(metadata.module_path())
                .file(metadata.file())
                .line(metadata.line())
                .args(format_args!("{}", text.trim_start()))
                .build(),
        );
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

fn level(metadata: &Metadata<'_>) -> log::Level {
    match *metadata.level() {
        Level::ERROR => log::Level::Error,
        Level::WARN => log::Level::Warn,
        Level::INFO => log::Level::Info,
        Level::DEBUG => log::Level::Debug,
        Level::TRACE => log::Level::Trace,
    }
}
