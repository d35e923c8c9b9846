//! The arguments of the commands that manage jobs.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use super::{UrlArgument, duration};
use crate::runner::plan::Hold;

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
A run that has begun goes on. The times that pass in the pause are not caught up. polylock 0.1.2 and earlier do not \
obey a pause.")]
pub(crate) struct Pause {
    /// Name of the job
    pub(crate) name: String,
    /// End the pause after this time [default: with `polylock resume`]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Tells people who has paused the job [default: USER@host:pid]
    #[arg(long)]
    pub(crate) label: Option<String>,
    #[command(flatten)]
    pub(crate) server: UrlArgument,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Resume {
    /// Name of the job
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) server: UrlArgument,
}

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Its marks and its history stay for 100 days. A machine that still has the job repeats nothing, and lists it again with \
its next run. A repeating job that comes back later waits for its next time.")]
pub(crate) struct Forget {
    /// Name of the job
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) server: UrlArgument,
    /// Wait at most this long for a run to end
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    pub(crate) wait: Duration,
}

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
It copies the marks, the history and the pause of each job, and makes the fencing tokens of its lock larger than on the \
source. Stop all clients of the source first. It sets nothing back, so you can repeat it. It exits with 1 if a lock was \
busy, or if the target cannot raise its tokens. If a lock's own record has changed on both servers, it copies \
everything else and exits with 69.")]
pub(crate) struct Copy {
    /// More locks to copy, besides those that `polylock jobs` lists
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// URL of the source
    #[arg(long, value_name = "URL", required_unless_present = "from_file")]
    pub(crate) from: Option<String>,
    /// File that contains the URL of the source
    #[arg(long, value_name = "PATH", conflicts_with = "from")]
    pub(crate) from_file: Option<PathBuf>,
    /// URL of the target
    #[arg(long, value_name = "URL", required_unless_present = "to_file")]
    pub(crate) to: Option<String>,
    /// File that contains the URL of the target
    #[arg(long, value_name = "PATH", conflicts_with = "to")]
    pub(crate) to_file: Option<PathBuf>,
    /// Wait at most this long for each lock
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    pub(crate) wait: Duration,
}

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Start it on any number of replicas. Each line runs once at each time, as with `polylock run --repeat`. HUP reads the file \
again. After TERM, QUIT or USR1, no run begins, and those that have begun are finished. Outside a terminal, INT and WINCH \
do the same.

Comments above a line can give its job a name, and other options:

  CRON_TZ=Europe/Berlin
  # name: backup
  # polylock: --attempts 3 --retry-after 1m --timeout 4h
  30 2 * * *  pg_dump app > /tmp/app.sql && upload /tmp/app.sql

Without a name, the command gives one, so a changed command is a new job.")]
pub(crate) struct Cron {
    /// A file in the format of crontab(5)
    pub(crate) file: PathBuf,
    /// Print the command, user, retries and next times of each job, and exit; this needs no server
    #[arg(long)]
    pub(crate) check: bool,
    /// Expect a user name before each command, as in /etc/crontab [default: if the file evidently has them]
    #[arg(long)]
    pub(crate) system: bool,
    /// The program that the file was written for [default: cron, with warnings where the others differ]
    #[arg(long, value_name = "NAME")]
    pub(crate) dialect: Option<Dialect>,
    /// Put this before each name, so that applications can share a server
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Time zone of the lines above any CRON_TZ [default: the variable CRON_TZ, or that of this machine]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    /// Stop the jobs that still run this long after TERM [default: wait for them]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) drain: Option<Duration>,
    #[command(flatten)]
    pub(crate) options: LineOptions,
    /// Run this shell command after each failed attempt, with the end of the job's output as its input
    ///
    /// It has POLYLOCK_NAME, POLYLOCK_SLOT, POLYLOCK_RESULT, POLYLOCK_EXIT_CODE, POLYLOCK_ATTEMPT and the MAILTO of the
    /// job in its environment. It runs as the user of polylock, and is stopped after a minute.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) on_failure: Option<String>,
    /// Serve /healthz and /metrics over HTTP at an address such as 0.0.0.0:9746
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    pub(crate) listen: Option<SocketAddr>,
    /// Do not put the name of the job before each line of its output
    #[arg(long)]
    pub(crate) raw_output: bool,
    /// How long a lock is held without a renewal [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) ttl: Option<Duration>,
    /// Tells people who look at the server who runs a job [default: host:pid]
    #[arg(long)]
    pub(crate) label: Option<Arc<str>>,
    #[command(flatten)]
    pub(crate) server: UrlArgument,
}

impl Cron {
    pub(crate) fn hold(&self) -> Hold {
        Hold { ttl: self.ttl, label: self.label.clone(), ..Hold::default() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Dialect {
    /// cronie or Debian's cron; of six fields, the first specifies seconds
    Cron,
    /// The crond of BusyBox, as in Alpine Linux
    Busybox,
    /// supercronic; of six or seven fields, the last specifies the year
    Supercronic,
}

// What a comment can set for one line of a crontab, and a flag for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Parser)]
pub(crate) struct LineOptions {
    /// Start a job at most this often for each time [default: without limit]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) attempts: Option<u32>,
    /// Try again this long after a failure; the time doubles with each attempt
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) retry_after: Option<Duration>,
    /// Stop a job after this time; 0 means never
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Skip a scheduled time that cannot start within this delay [default: catch up the latest one]
    #[arg(long, value_name = "DURATION", value_parser = catch_up)]
    pub(crate) catch_up: Option<Duration>,
    /// Start a job at each time, even if its previous run is still going; such a run is never retried
    #[arg(long)]
    pub(crate) overlap: bool,
    /// Pass % on to the shell, instead of ending the command there
    #[arg(long)]
    pub(crate) literal_percent: bool,
}

impl LineOptions {
    /// Takes what is not set here from `defaults`.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        Self {
            attempts: self.attempts.or(defaults.attempts),
            retry_after: self.retry_after.or(defaults.retry_after),
            timeout: self.timeout.or(defaults.timeout),
            catch_up: self.catch_up.or(defaults.catch_up),
            overlap: self.overlap || defaults.overlap,
            literal_percent: self.literal_percent || defaults.literal_percent,
        }
    }
}

fn catch_up(text: &str) -> Result<Duration, String> {
    let limit = Some(duration(text)?).filter(|limit| limit.as_secs() > 0);
    limit.ok_or_else(|| "it must be at least 1s, because every start is a little late; try 1m".into())
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse()
        .map_err(|_| "expected an IP address and a port, such as 127.0.0.1:9746, 0.0.0.0:9746 or [::]:9746")
}
