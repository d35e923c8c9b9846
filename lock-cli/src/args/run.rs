//! The arguments of `polylock run`.

use std::{ffi::OsString, sync::Arc, time::Duration};

use super::{
    UrlArgument,
    choices::{self, Choices},
    duration,
};
use crate::runner::plan::{Hold, Wait};

pub(super) const RUN_EXAMPLES: &str = "\
Run a command while holding a lock

Once an hour, although every machine has this line in its crontab:
  polylock run hourly-report --once-per 1h -- send-report
At nine and five on weekdays, on one of several replicas, without cron:
  polylock run report --schedule '0 9,17 * * 1-5' --repeat -- send-report
One at a time, on any number of machines:
  polylock run import -- ./import.sh
With >, | or &&, which would otherwise also run where the job is skipped:
  polylock run backup --once-per 1d -- sh -c 'dump > file && upload file'";

pub(super) const RUN_HELP: &str = "\
COMMAND has POLYLOCK_NAME and POLYLOCK_FENCING_TOKEN in its environment, with --schedule, --once-per and --once also \
POLYLOCK_SLOT, and with --one-of POLYLOCK_CHOICE. It runs in a process group of its own. \
polylock passes on the signals TERM, INT, HUP, QUIT, USR1, USR2, WINCH, TSTP and CONT.

If the lock is lost, COMMAND gets TERM. After three quarters of the grace, everything that it started is killed, \
before another process can get the lock. This works even if `polylock run` itself is stopped or killed.

COMMAND can still run at the same time as another one if it runs as another user (sudo), if others do its work (ssh, \
docker), or if the whole machine was paused. The command's README lists all cases. To be safe, send \
POLYLOCK_FENCING_TOKEN with every write, and let the database refuse a token that is smaller than the largest it \
has seen.

Processes that COMMAND leaves in the background continue without the lock.";

// The headings of the help.
const ONCE: &str = "Run once";
const SEVERAL: &str = "Run several at a time";
const HOLD: &str = "Hold the lock";
const WAIT: &str = "Wait for the lock";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("slot").args(["schedule", "once_per", "once"]))]
#[command(group = clap::ArgGroup::new("times").args(["schedule", "once_per"]))]
pub(crate) struct Run {
    /// Name of the lock
    pub(crate) name: String,
    /// Run COMMAND once for each time of a cron expression, such as '0 9,17 * * 1-5' or @daily, on all machines together
    ///
    /// A run is for the latest of these times. Start it on every machine, with the same expression in the crontab or with
    /// --repeat. The machines work together as with --once-per. With six fields, the first specifies seconds.
    #[arg(long, value_name = "CRON", help_heading = ONCE)]
    pub(crate) schedule: Option<String>,
    /// Run COMMAND once per time, such as 15m, 1h, 1d or 7d, on all machines together
    ///
    /// Start it at the same time on every machine, for example with cron. One runs COMMAND, and the others
    /// wait. If COMMAND exits with 0, they exit with 0, too, without running it. Otherwise, or if its machine
    /// fails, the next one runs it. A day is that of the local time zone, and a week begins on Monday.
    #[arg(long, value_name = "DURATION", value_parser = period, conflicts_with = "once")]
    #[arg(help_heading = ONCE)]
    pub(crate) once_per: Option<Duration>,
    /// Run COMMAND once for this text, such as a version or a date
    #[arg(long, value_name = "KEY", help_heading = ONCE)]
    pub(crate) once: Option<String>,
    /// Time zone of --schedule and --once-per, such as Europe/Berlin [default: that of this machine]
    #[arg(long, value_name = "ZONE", requires = "times", help_heading = ONCE)]
    pub(crate) time_zone: Option<String>,
    /// Keep running, and start COMMAND at each time of --schedule or --once-per
    ///
    /// If all replicas have missed times, the latest one is caught up. A new job waits for its next time. After TERM,
    /// polylock exits with 0 when COMMAND has ended; see --drain.
    #[arg(long, requires = "times", conflicts_with_all = ["once", "again", "wait", "wait_for", "no_wait"])]
    #[arg(help_heading = ONCE)]
    pub(crate) repeat: bool,
    /// Run COMMAND although the job is done, or its attempts are used up
    #[arg(long, requires = "slot", help_heading = ONCE)]
    pub(crate) again: bool,
    /// Start COMMAND at most this often per time or key [default: without limit]
    #[arg(long, value_name = "NUMBER", requires = "slot", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(help_heading = ONCE)]
    pub(crate) attempts: Option<u32>,
    /// Let this time pass after a failure, on all machines; it doubles with each attempt
    ///
    /// The machines that wait for the job make the next attempts. With --repeat, one replica is enough. No attempt is put
    /// off beyond the next time of the job.
    #[arg(long, value_name = "DURATION", requires = "slot", value_parser = duration, help_heading = ONCE)]
    pub(crate) retry_after: Option<Duration>,
    /// Exit code if the job is done, paused or has a new schedule, instead of 0
    #[arg(long, value_name = "CODE", requires = "slot", conflicts_with = "repeat", help_heading = ONCE)]
    pub(crate) skip_exit_code: Option<u8>,
    /// Print whether COMMAND would run now, why, and the next five times; change nothing
    #[arg(long, help_heading = ONCE)]
    pub(crate) dry_run: bool,
    /// Share the lock with other commands that run with --shared
    ///
    /// A command without --shared runs alone. It waits until these have ended, and commands that start later wait behind
    /// it.
    #[arg(short, long, conflicts_with_all = ["at_most", "slot"], help_heading = SEVERAL)]
    pub(crate) shared: bool,
    /// Do not share the lock; this is the default
    #[arg(short = 'x', long, conflicts_with_all = ["shared", "at_most"], help_heading = SEVERAL)]
    pub(crate) exclusive: bool,
    /// Let up to this many commands run at the same time, on all machines together
    ///
    /// Use the same number everywhere. While you change it, there are never more than the larger number allows. Do not
    /// let a database check POLYLOCK_FENCING_TOKEN then: commands that run together have different tokens.
    #[arg(long, value_name = "NUMBER", conflicts_with = "slot", value_parser = clap::value_parser!(u32).range(1..=i64::from(polylock::backend::Shares::MAX_PERMITS)))]
    #[arg(help_heading = SEVERAL)]
    pub(crate) at_most: Option<u32>,
    /// Take whichever of these is free, such as 0,1,2,3 or 0-31, and tell COMMAND in POLYLOCK_CHOICE
    ///
    /// Each choice is the lock NAME/CHOICE, which a run without --one-of can take, too. There can be up to 1,000.
    #[arg(long, value_name = "CHOICES", conflicts_with_all = ["slot", "shared", "at_most"], value_parser = choices::parse)]
    #[arg(help_heading = SEVERAL)]
    pub(crate) one_of: Option<Choices>,
    #[command(flatten, next_help_heading = "Server")]
    pub(crate) server: UrlArgument,
    /// How long the lock is held without a renewal; if this machine fails, it is free after ttl and grace, or later with ZooKeeper [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = HOLD)]
    pub(crate) ttl: Option<Duration>,
    /// Time that COMMAND has to stop after the lock is lost [default: a tenth of the ttl]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = HOLD)]
    pub(crate) grace: Option<Duration>,
    /// Stop COMMAND after this time, and exit with 124; 0 means never
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = HOLD)]
    pub(crate) timeout: Option<Duration>,
    /// After TERM, let COMMAND go on undisturbed for up to this time, and only then stop it
    ///
    /// Without this, TERM is passed on. A job that ends within ten seconds after that is not done, even if it exits with 0.
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = HOLD)]
    pub(crate) drain: Option<Duration>,
    /// Maximum time to hold the lock; COMMAND is stopped when it is over
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = HOLD)]
    pub(crate) max_hold: Option<Duration>,
    /// Tells people who look at the server who holds the lock [default: host:pid]
    #[arg(long, help_heading = HOLD)]
    pub(crate) label: Option<Arc<str>>,
    /// Wait at most this long for the server and the lock [default: as long as the server answers]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = duration)]
    #[arg(conflicts_with = "no_wait", help_heading = WAIT)]
    pub(crate) wait: Option<Option<Duration>>,
    /// The same as --wait DURATION
    #[arg(short = 'w', value_name = "DURATION", value_parser = duration, conflicts_with_all = ["wait", "no_wait"])]
    #[arg(help_heading = WAIT)]
    pub(crate) wait_for: Option<Duration>,
    /// Do not wait if the lock is busy
    #[arg(short, long, alias = "nonblock", help_heading = WAIT)]
    pub(crate) no_wait: bool,
    /// Exit code if the lock is busy, instead of 75 and 76
    #[arg(short = 'E', long, value_name = "CODE", help_heading = WAIT)]
    pub(crate) conflict_exit_code: Option<u8>,
    /// The command to run, with its arguments; `--` may be left out
    #[arg(last = true, required = true, value_name = "COMMAND", help_heading = None)]
    pub(crate) command: Vec<OsString>,
}

fn period(text: &str) -> Result<Duration, String> {
    duration(text)
        .map_err(|error| format!("{error}; for others, use --schedule, such as --schedule @monthly"))
}

impl Run {
    pub(crate) fn hold(&self) -> Hold {
        Hold { ttl: self.ttl, grace: self.grace, max_hold: self.max_hold, label: self.label.clone() }
    }

    pub(crate) fn wait(&self) -> Wait {
        match (self.no_wait, self.wait.flatten().or(self.wait_for)) {
            (true, _) => Wait::TryOnce,
            (false, Some(duration)) => Wait::Within(duration),
            (false, None) => Wait::Unlimited,
        }
    }
}
