//! Runs random work under random faults for a given time, to find bugs that no case looks for.

mod baseline;
mod candidate;
mod checker;
mod client;
mod event;
mod event_writer;
mod fault;
mod history_file;
mod job;
mod job_runner;
mod machine;
mod outages;
mod plan;
mod probe;
mod process;
mod progress;
mod round;
mod settings;
pub(crate) mod stalls;
mod work;

use std::{
    collections::BTreeMap,
    io::Write,
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{runtime::Builder, time::interval};

pub(crate) use process::run_child;
pub(crate) use settings::Settings;

use crate::{Fixture, Server, case::Failure};
use baseline::Baseline;
use checker::{Checker, Counts};
use fault::Fault;
use history_file::HistoryFile;
use machine::Machine;
use plan::Plan;
use probe::Probe;
use progress::Progress;
use round::Round;

/// Runs rounds until the time is over or a round fails.
pub(crate) fn run(fixture: Arc<dyn Fixture>, settings: Settings) -> ExitCode {
    let name = fixture.name();
    let mut soak = match Soak::start(fixture, &settings) {
        Ok(soak) => soak,
        Err(failure) => {
            eprintln!("{name}: {failure:?}");
            return ExitCode::FAILURE;
        }
    };
    let runtime = match Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("{name}: {error}");
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(soak.play(settings.seed));
    soak.progress.end();
    let closed = soak.checker.close_history().map_err(|error| format!("cannot write the history: {error}"));
    let ended = ended.and(closed);
    let _ = writeln!(std::io::stdout(), "{}", soak.summary(ended.is_err()));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("\n{name}: {text}");
            ExitCode::FAILURE
        }
    }
}

#[derive(Debug)]
struct Soak {
    fixture: Arc<dyn Fixture>,
    server: Arc<dyn Server>,
    checker: Arc<Checker>,
    progress: Progress,
    faults: BTreeMap<Fault, u32>,
    rounds: u64,
}

/// How often the time-based checks run.
const LOOK: Duration = Duration::from_millis(250);

impl Soak {
    fn start(fixture: Arc<dyn Fixture>, settings: &Settings) -> Result<Self, Failure> {
        let path = settings.history(fixture.name())?;
        let file = HistoryFile::create(&path)
            .map_err(|error| Failure::new(format!("cannot create {}: {error}", path.display())))?;
        eprintln!("{}: the history goes to {}", fixture.name(), path.display());
        let server: Arc<dyn Server> = fixture.serve()?.into();
        if Fault::PasswordChange.is_possible(&*fixture) {
            // From now on, clients read the password from a file.
            server.change_password()?;
        }
        let terms = Plan::new(&*fixture, settings.seed, 0).terms;
        let probe = Probe::start(fixture.clone(), server.url(None))?;
        let checker = Arc::new(Checker::new(terms, probe, Machine::watch(), file));
        let progress = Progress::new(fixture.name(), settings.length);
        Ok(Self { fixture, server, checker, progress, faults: BTreeMap::new(), rounds: 0 })
    }

    async fn play(&mut self, first_seed: u64) -> Result<(), String> {
        self.checker.ready().await;
        let baseline = Baseline::measure(&*self.server).map_err(|error| error.to_string())?;
        while !self.progress.is_over() {
            let seed = first_seed + self.rounds;
            let plan = Plan::new(&*self.fixture, seed, self.rounds);
            self.checker.begin(plan.terms, self.rounds, seed);
            let shown = plan.to_string();
            self.rounds += 1;
            for strike in &plan.strikes {
                *self.faults.entry(strike.fault).or_default() += 1;
            }
            self.round(plan, baseline.clone()).await.map_err(|text| {
                format!(
                    "{text}\n\nround {}: {shown}\nto repeat this round, run the same soak with --seed {seed}",
                    self.rounds
                )
            })?;
        }
        Ok(())
    }

    async fn round(&mut self, plan: Plan, baseline: Baseline) -> Result<(), String> {
        let (number, shown) = (self.rounds, plan.to_string());
        let checker = self.checker.clone();
        let round = Round::new(self.fixture.clone(), self.server.clone(), checker.clone(), baseline);
        let mut played = std::pin::pin!(round.play(plan));
        let (mut looks, mut last) = (interval(LOOK), Instant::now());
        loop {
            tokio::select! {
                violation = checker.violation() => return Err(violation),
                ended = &mut played => {
                    ended.map_err(|failure| format!("{failure:?}"))?;
                    return checker.found().map_or(Ok(()), Err);
                }
                _ = looks.tick() => {
                    // Cap the elapsed time, so that a stall of the machine adds little to it.
                    checker.look(last.elapsed().min(2 * LOOK));
                    last = Instant::now();
                    self.progress.show(&format!("{} granted, round {number}: {shown}", checker.counts().granted));
                }
            }
        }
    }

    /// Returns the last line of a soak.
    fn summary(&self, failed: bool) -> String {
        let faults: Vec<_> = self.faults.iter().map(|(fault, count)| format!("{count} {fault}")).collect();
        let duration = humantime::format_duration(Duration::from_secs(self.progress.elapsed().as_secs()));
        let name = self.fixture.name();
        let Counts { granted, runs, leaderships, not_judged } = self.checker.counts();
        let mut work = format!("{granted} locks granted");
        if self.fixture.guarantees().records {
            work += &format!(", {runs} runs of jobs, {leaderships} leaderships");
        }
        let version = self.server.version().map_or_else(String::new, |version| format!(" {version}"));
        if not_judged > 0 {
            eprintln!("{name}: {not_judged} losses and refusals were not checked: the machine was too slow");
        }
        let result = if failed { "FAILED" } else { "no violation" };
        let faults = if faults.is_empty() { "none".into() } else { faults.join(", ") };
        format!("{name}{version}: {duration}, {work}, {result}; faults: {faults}")
    }
}
