//! The arguments of the commands that manage jobs.

use std::{path::PathBuf, sync::Arc, time::Duration};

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
its next run.")]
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
again. After TERM no run begins, and those that have begun are finished.

Comments above a line can give its job a name, and other options:

  CRON_TZ=Europe/Berlin
  # name: backup
  # polylock: --attempts 3 --retry-after 1m --timeout 4h
  30 2 * * *  pg_dump app > /tmp/app.sql && upload /tmp/app.sql

Without a name, the command gives one, so a changed command is a new job.")]
pub(crate) struct Cron {
    /// A file in the format of crontab(5), without user names
    pub(crate) file: PathBuf,
    /// Print the name and the next times of each job, and exit; this needs no server
    #[arg(long)]
    pub(crate) check: bool,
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
}
