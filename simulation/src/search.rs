use std::{
    ops::Range,
    process,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use lock_core::backend::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::{plan::ALLOWED_DRIFT, run::Run, world::Counts};

/// Plays many seeds, one on each core at a time.
#[derive(Default)]
pub(crate) struct Search {
    pub(crate) played: u64,
    pub(crate) counts: Counts,
    /// The runs with a violation, by seed.
    pub(crate) failed: Vec<(u64, Run)>,
}

/// A seed that takes this much real time is in a loop that lets no simulated time pass.
const HANGS: Duration = Duration::from_mins(5);

/// If the process used this much CPU time during [`HANGS`], it is starved rather than hung. That can happen when
/// `cargo xtask test` runs it at the lowest priority. A deadlock uses less CPU time, and an endless loop uses more once
/// the other tests have ended.
const STARVED: Range<Duration> = Duration::from_millis(10)..Duration::from_mins(1);

impl Search {
    /// Plays seeds until none are left, the time `end` is reached, or `most_failures` seeds have failed.
    pub(crate) fn run(seeds: Range<u64>, end: Option<Instant>, most_failures: usize) -> Self {
        let (seeds, search) = (Mutex::new(seeds), Mutex::new(Self::default()));
        let next = || {
            let is_over =
                end.is_some_and(|end| Instant::now() >= end) || search.lock().failed.len() >= most_failures;
            seeds.lock().next().filter(|_| !is_over)
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(|| {
                    while let Some(seed) = next() {
                        let run = play_unless_it_hangs(seed);
                        let mut search = search.lock();
                        search.played += 1;
                        search.counts += run.counts;
                        search.failed.extend(run.violation.is_some().then_some((seed, run)));
                    }
                });
            }
        });
        let mut search = std::mem::take(&mut *search.lock());
        search.failed.sort_by_key(|(seed, _)| *seed);
        search
    }
}

fn play_unless_it_hangs(seed: u64) -> Run {
    let (_playing, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        let mut before = cpu_time();
        while ended.recv_timeout(HANGS) == Err(RecvTimeoutError::Timeout) {
            if !STARVED.contains(&cpu_time().saturating_sub(before)) {
                eprintln!("seed {seed} hangs: `cargo xtask simulate --seed {seed}` replays it");
                process::exit(1);
            }
            before = cpu_time();
        }
    });
    Run::play(seed, ALLOWED_DRIFT, false)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}
