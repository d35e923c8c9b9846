//! `cargo xtask soak`: random work under random faults, on each backend in turn. Porcupine judges each history.

use std::{
    collections::VecDeque,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
    thread,
};

use crate::{
    programs::{self, Program, SERVER},
    servers::Places,
    setup,
    step::{Result, cargo, run, shown},
    workspace,
};

/// The program that checks a history with Porcupine. It exits with `REJECTED` if Porcupine rejects the history.
const JUDGE: &str = "check-history";
const REJECTED: i32 = 1;

/// The name of a deliberate fault, with the server and the seed of a soak that finds the fault immediately. No client
/// shares a lock in that round.
const MUTANT: (&str, &str, u64) = ("token-of-the-last-grant", "redis", 3);

/// The options of `cargo xtask soak`.
pub(crate) struct Soak {
    /// The backends or servers to test. If the list is empty, every backend runs, but not on further servers such as
    /// `redis-cluster`.
    pub(crate) backends: Vec<String>,
    pub(crate) length: String,
    pub(crate) seed: Option<u64>,
    /// How many backends are tested at the same time.
    pub(crate) jobs: usize,
}

/// A server to run a soak on. A backend's default server has the same name as the backend.
struct Target<'a> {
    name: String,
    server: String,
    program: &'a Program,
    is_plain: bool,
}

impl Soak {
    pub(crate) fn run(&self) -> Result {
        setup::install(&[])?;
        let programs = programs::build()?;
        let mut targets = targets(&programs)?;
        let known: Vec<_> = targets.iter().map(|target| target.name.clone()).collect();
        if let Some(unknown) = self.backends.iter().find(|backend| !known.contains(backend)) {
            return Err(format!("there is no backend {unknown:?}; there are {}", known.join(", ")).into());
        }
        run("Porcupine", &mut cargo(&format!("build --package xtask --all-features --bin {JUDGE}")))?;
        check_the_judge(&targets)?;
        targets.retain(|target| {
            self.backends.contains(&target.name) || self.backends.is_empty() && target.is_plain
        });
        let places = &if targets.iter().all(|target| target.is_plain) {
            setup::install_from_conda(&targets.iter().map(|target| &target.name).collect::<Vec<_>>())?
        } else {
            setup::unpack(&[])?
        };
        eprintln!("\n=== soak of {} each", self.length);
        let (waiting, failed) = (Mutex::new(targets), Mutex::new(Vec::new()));
        thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| {
                    loop {
                        let Some(target) = lock(&waiting).pop_front() else { return };
                        if let Err(error) = self.run_one(&target, places) {
                            lock(&failed).push(format!("{}: {error}", target.name));
                        }
                    }
                });
            }
        });
        let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
        if failed.is_empty() { Ok(()) } else { Err(failed.join("\n").into()) }
    }

    fn run_one(&self, target: &Target<'_>, places: &Places) -> Result {
        let history = new_history(&target.name)?;
        let mut command = target.soak(&self.length, self.seed, &history);
        command.envs(places.iter().cloned());
        let status = command.status().map_err(|error| format!("{}: {error}", shown(&command)))?;
        // The history of a failed soak is judged, too.
        let verdict = judge(&history)?.status()?;
        match verdict.code() {
            _ if !status.success() => Err(format!("the soak found a mistake ({status})").into()),
            Some(0) => Ok(()),
            Some(REJECTED) => Err(format!("Porcupine rejects {}", history.display()).into()),
            _ => Err(format!("Porcupine could not judge {} ({verdict})", history.display()).into()),
        }
    }
}

impl Target<'_> {
    fn soak(&self, length: &str, seed: Option<u64>, history: &Path) -> Command {
        let mut command = self.program.command();
        command.args(["--soak", length]).arg("--history").arg(history).env(SERVER, &self.server);
        if let Some(seed) = seed {
            command.args(["--seed", &seed.to_string()]);
        }
        command
    }
}

/// Checks that Porcupine rejects the history of a mutant on a real server. Otherwise its acceptance proves nothing.
fn check_the_judge(targets: &VecDeque<Target<'_>>) -> Result {
    let (mutant, server, seed) = MUTANT;
    let target = targets.iter().find(|target| target.name == server).ok_or("the mutant has no server")?;
    let history = new_history("mutant")?;
    let soak = target.soak("1s", Some(seed), &history).env("POLYLOCK_LAW_MUTANT", mutant).output()?;
    let verdict = judge(&history)?.output()?;
    if verdict.status.code() != Some(REJECTED) {
        let output = [soak.stderr, verdict.stdout, verdict.stderr].concat();
        let output = String::from_utf8_lossy(&output);
        return Err(format!("Porcupine has not rejected the mutant {mutant} on {server}:\n{output}").into());
    }
    eprintln!("Porcupine rejects the mutant {mutant} on {server}, as it must");
    Ok(())
}

/// Returns the path for a history file. Removes any old file there, so that Porcupine cannot check a stale history.
fn new_history(name: &str) -> Result<PathBuf> {
    let path = workspace::output()?.join("soak").join(format!("{name}.jsonl"));
    if path.exists() {
        fs::remove_file(&path)?;
    }
    Ok(path)
}

fn judge(history: &Path) -> Result<Command> {
    let mut command = Command::new(workspace::output()?.join(JUDGE));
    command.arg(history);
    Ok(command)
}

fn targets(programs: &[Program]) -> Result<VecDeque<Target<'_>>> {
    let mut targets = VecDeque::new();
    for program in programs.iter().filter(|program| program.is_suite_of_the_product()) {
        for (number, server) in program.servers()?.into_iter().enumerate() {
            let is_plain = number == 0;
            let name = program.backend().filter(|_| is_plain).unwrap_or(&server.name).into();
            targets.push_back(Target { name, server: server.name, program, is_plain });
        }
    }
    Ok(targets)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
