//! Warnings about flags that are valid, but probably not what the user meant.

use std::env;

use polylock::recipes::Schedule;

use crate::{
    args::{Choices, Run},
    connect::location::Location,
    output::exit,
    runner::plan::Plan,
};

pub(super) fn print(args: &Run, plan: &Plan, location: &Location) {
    let name = &plan.name;
    warn_of_cron_tz(args, plan);
    // Jobs need no warning, because a job without a URL is refused when it connects.
    let is_local = location.found_in.is_none() && !plan.trigger.is_job();
    if is_local && env::var_os("SUDO_USER").is_some() {
        exit::complain(
            "no server is set, so polylock uses the locks of this machine and user. sudo does not pass on \
             POLYLOCK_URL: put the URL into /etc/polylock/url, or add --local",
        );
    }
    if is_local && name.starts_with('/') {
        exit::complain(&format!(
            "{name:?} is only a name: polylock does not lock this file, and other users do not see the lock. To share \
             it with them, set a URL such as --url file:///var/lib/locks; otherwise add --local"
        ));
    }
    if let Some(Choices { all, is_one_word: true }) = &args.one_of
        && !args.dry_run
    {
        exit::complain(&format!(
            "{name:?} has only the one choice {:?}; write several as in 0,1,2,3 or 0-3",
            all[0]
        ));
    }
}

/// Suggests `--time-zone` if the time of this start shows that cron follows `CRON_TZ`.
///
/// cronie follows that variable, while Debian's cron only passes it on. If polylock followed it, jobs would break on
/// Debian, and run twice beside earlier releases.
fn warn_of_cron_tz(args: &Run, plan: &Plan) {
    let (Ok(zone), Some(ours), Some(_), None) =
        (env::var("CRON_TZ"), plan.trigger.schedule(), &args.schedule, &args.time_zone)
    else {
        return;
    };
    let Ok(theirs) = ours.clone().in_time_zone(&zone) else { return };
    let start = |schedule: &Schedule| schedule.slot().ok()?.start();
    let is_now =
        |schedule| start(schedule).is_some_and(|start| start.elapsed().unwrap_or_default().as_secs() < 60);
    if start(ours) != start(&theirs) && (plan.trigger.repeats() || args.dry_run || is_now(&theirs)) {
        exit::complain(&format!(
            "{:?} follows the time zone of this machine, not CRON_TZ, so runs can be skipped. Add --time-zone {zone} on \
             all machines",
            args.name
        ));
    }
}
