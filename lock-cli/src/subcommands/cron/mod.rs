//! `polylock cron`: turns each line of a crontab into a repeating plan. All plans share one process and its connections.

mod crontab;
mod line;
mod tasks;

use std::time::{Duration, SystemTime};

use polylock::guarantees::Promise;
use rustix::process::Signal;

use self::{
    line::Line,
    tasks::{Tasks, is_stop},
};
use crate::{
    args::Cron,
    connect::{
        location::Location,
        server::{ConnectOptions, Server},
    },
    output::{
        exit::{self, Exit, Failure},
        screen, stderr,
        stdout::print,
        time::Zone,
    },
    process::Signals,
    runner::{self, plan::Plan, repeat},
};

pub(crate) fn cron(what: &Cron) -> Result<Exit, Failure> {
    if what.check {
        return check(what).map(Exit::Code);
    }
    runner::block_on(serve(what))
}

fn check(what: &Cron) -> Result<u8, Failure> {
    let mut text = Vec::new();
    for (line, plan) in crontab::read(what)? {
        let zone = Zone::of_job(line.time_zone.as_deref());
        text.push(format!("{}: {}{}", line.name, line.schedule, zone.suffix()));
        if let Some(schedule) = plan.trigger.schedule() {
            let times = schedule.times_after(SystemTime::now()).take(3);
            text.extend(times.map(|time| format!("  {}", zone.for_people(time))));
        }
    }
    let shown = |line: &String| screen::wrap(&stderr::escape(line), screen::width(), 4);
    print(|out| text.iter().try_for_each(|line| writeln!(out, "{}", shown(line))))
}

async fn serve(what: &Cron) -> Result<Exit, Failure> {
    let mut signals = Signals::ending()?;
    let mut lines = crontab::read(what)?;
    let mut connecting = std::pin::pin!(connect(what));
    let server = loop {
        tokio::select! {
            server = &mut connecting => break server?,
            signal = signals.next() => match signal {
                Signal::HUP => lines = read_again(what).unwrap_or(lines),
                signal if is_stop(signal) => return Ok(repeat::exit(signal)),
                _ => {}
            },
        }
    };
    server.locks.clone().require([Promise::Records])?;
    let mut tasks = Tasks::new(server);
    tasks.replace(lines);
    let signal = loop {
        match signals.next().await {
            Signal::HUP => read_again(what).into_iter().for_each(|lines| tasks.replace(lines)),
            signal if is_stop(signal) => break signal,
            _ => {}
        }
    };
    tasks.stop(signal, signals).await;
    Ok(repeat::exit(signal))
}

async fn connect(what: &Cron) -> Result<Server, Failure> {
    let location = Location::find(what.server.source())?;
    let locks = what.hold().apply_to(location.options.clone());
    let options = ConnectOptions { locks, is_for_jobs: true, retry_for: Duration::MAX, reports_retry: true };
    Server::connect(location, options).await
}

fn read_again(what: &Cron) -> Option<Vec<(Line, Plan)>> {
    let lines =
        crontab::read(what).map_err(|failure| failure.after("the jobs stay as they were").report()).ok()?;
    exit::complain(&format!("read {} again; number of jobs: {}", what.file.display(), lines.len()));
    Some(lines)
}
