//! `polylock jobs`: how the jobs that run once per slot went.

pub(crate) mod json;
mod prometheus;
mod table;

use std::{convert::identity, time::SystemTime};

use polylock::{
    Lock, Locks, Name,
    recipes::{History, Next},
};
use tokio::task::JoinSet;

pub(crate) use self::table::relative;
use crate::{
    args,
    connect::{connection::with_location, location::Location},
    output::{
        exit::{self, Failure},
        stdout::print,
    },
};

/// How many histories are read at the same time.
const AT_ONCE: usize = 16;

struct Job {
    name: Name,
    history: History,
}

pub(crate) fn jobs(what: &args::Jobs) -> Result<u8, Failure> {
    let location = Location::find(what.server.source())?;
    let hint = if location.found_in.is_none() {
        "; polylock looked only at local jobs, so set POLYLOCK_URL or --url to see those on a server"
    } else {
        ""
    };
    let jobs = with_location(&location, identity, async |locks| read(locks, what.name.as_deref()).await)?;
    let now = SystemTime::now();
    match (&jobs[..], &what.name) {
        ([], Some(name)) => {
            exit::complain(&format!("{name:?} has no recorded runs{hint}"));
            Ok(exit::NO)
        }
        _ if what.json => print(|out| jobs.iter().try_for_each(|job| writeln!(out, "{}", json::job(job)))),
        _ if what.prometheus => print(|out| prometheus::write(out, &jobs)),
        ([], None) => {
            exit::complain(&format!("no job has run with --schedule, --once-per or --once{hint}"));
            Ok(0)
        }
        ([job], Some(_)) => print(|out| table::runs(out, job, now)),
        _ => print(|out| table::jobs(out, &jobs, now)),
    }
}

/// Returns what `polylock jobs --prometheus` prints.
pub(crate) async fn metrics(locks: &Locks) -> Result<String, Failure> {
    let (jobs, mut text) = (read(locks, None).await?, Vec::new());
    prometheus::write(&mut text, &jobs)
        .map_err(|error| Failure::internal("cannot write the metrics", &error))?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

async fn read(locks: &Locks, only: Option<&str>) -> Result<Vec<Job>, Failure> {
    let names = match only {
        Some(name) => vec![Name::new(name)?],
        None => locks.jobs().await?,
    };
    let mut jobs = Vec::new();
    for names in names.chunks(AT_ONCE) {
        let locks = names.iter().map(|name| locks.lock(name)).collect::<Result<Vec<_>, _>>()?;
        let read = |lock: Lock| async move { (lock.name().clone(), lock.history().await) };
        for (name, history) in locks.into_iter().map(read).collect::<JoinSet<_>>().join_all().await {
            match history {
                Ok(history) if history == History::default() => {}
                Ok(history) => jobs.push(Job { name, history }),
                Err(error) if only.is_some() || error.is_transient() => return Err(error.into()),
                // One job that cannot be read must not hide all others.
                Err(error) => exit::complain(&exit::chain(&error)),
            }
        }
    }
    jobs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(jobs)
}

/// When the job starts next, if it has a time for that.
fn next_time(history: &History) -> Option<SystemTime> {
    if let Some(Next::At(time)) = history.next { Some(time) } else { history.retry_at }
}
