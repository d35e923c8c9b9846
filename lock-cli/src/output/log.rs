//! Chooses which events are logged, and in which format.

use std::sync::OnceLock;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

use super::stderr::Events;

/// The target of the messages that the text format prints after `polylock: `.
pub(crate) const MESSAGES: &str = "polylock::command";

/// The target of the events that report a started, ended or skipped run.
pub(crate) const RUNS: &str = "polylock::runs";

/// The log targets whose warnings are shown even without `-v`. The warnings can mean that clients do not exclude each
/// other, that logins are refused or throttled, that a job is left out or is missing from the list of jobs, that a listing is
/// incomplete, or that the tables were dropped.
const IMPORTANT: [&str; 4] = ["polylock::url", "polylock::jobs", "polylock::listing", "polylock::schema"];

static FORMAT: OnceLock<Format> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

/// Sends the events of the library and of this command to stderr, at the level that `-v` selects.
pub(crate) fn start(format: Format, verbose: u8, always_warn: bool) {
    FORMAT.get_or_init(|| format);
    let level = match verbose {
        0 if always_warn || is_json() => LevelFilter::WARN,
        0 => LevelFilter::OFF,
        1 => LevelFilter::INFO,
        2 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let shown =
        Targets::new().with_default(level).with_targets(IMPORTANT.map(|target| (target, LevelFilter::WARN)));
    let (registry, layer) = (tracing_subscriber::registry(), fmt::layer().with_ansi(false));
    match format {
        Format::Text => registry.with(layer.with_writer(|| Events::Text)).with(shown).init(),
        Format::Json => registry
            .with(layer.json().event_format(json_format()).with_writer(|| Events::Json))
            .with(shown.with_targets([MESSAGES, RUNS].map(|target| (target, LevelFilter::INFO))))
            .init(),
    }
}

pub(crate) fn is_json() -> bool {
    FORMAT.get() == Some(&Format::Json)
}

/// Returns the format of JSON events. It omits spans, because the name of a span and the name of its lock would both
/// have the key `name`, and some log collectors reject duplicate keys.
fn json_format() -> fmt::format::Format<fmt::format::Json> {
    fmt::format().json().flatten_event(true).with_current_span(false).with_span_list(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_event_inside_a_span_repeats_no_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = fmt::layer().json().event_format(json_format()).with_writer(file.reopen().unwrap());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::debug_span!("acquire", name = "n").in_scope(|| tracing::debug!("sent"));
        });
        let line = std::fs::read_to_string(file.path()).unwrap();
        assert!(line.contains("sent") && line.matches(r#""name":"#).count() <= 1, "{line}");
    }
}
