//! `cargo xtask soak`: random work under random faults, on each backend in turn.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    thread,
};

use crate::{
    programs::{self, Program, SERVER},
    servers::{self, Places},
    step::{Result, shown},
};

/// What to run.
pub(crate) struct Soak {
    /// The backends to run. If empty, all backends run, but no server groups.
    pub(crate) backends: Vec<String>,
    pub(crate) length: String,
    pub(crate) seed: Option<u64>,
    /// How many backends at once.
    pub(crate) jobs: usize,
}

/// A server of a conformance program. The plain one has the name of its backend.
struct Target<'a> {
    name: String,
    server: String,
    program: &'a Program,
    is_plain: bool,
}

impl Soak {
    pub(crate) fn run(&self) -> Result {
        servers::install(&[])?;
        let programs = programs::build()?;
        let mut targets = targets(&programs)?;
        let known: Vec<_> = targets.iter().map(|target| target.name.clone()).collect();
        if let Some(unknown) = self.backends.iter().find(|backend| !known.contains(backend)) {
            return Err(format!("there is no backend {unknown:?}; there are {}", known.join(", ")).into());
        }
        targets.retain(|target| {
            self.backends.contains(&target.name) || self.backends.is_empty() && target.is_plain
        });
        let places = &if targets.iter().all(|target| target.is_plain) {
            servers::conda::install(&targets.iter().map(|target| &target.name).collect::<Vec<_>>())?
        } else {
            servers::unpack(&[])?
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
        let mut command = target.program.command();
        command.args(["--soak", &self.length]).env(SERVER, &target.server).envs(places.iter().cloned());
        if let Some(seed) = self.seed {
            command.args(["--seed", &seed.to_string()]);
        }
        let status = command.status().map_err(|error| format!("{}: {error}", shown(&command)))?;
        if status.success() { Ok(()) } else { Err(format!("the soak found a mistake ({status})").into()) }
    }
}

fn targets(programs: &[Program]) -> Result<VecDeque<Target<'_>>> {
    let mut targets = VecDeque::new();
    for program in programs.iter().filter(|program| program.is_conformance()) {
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
