//! Many runs at once on one counter file: no update is lost, also when runs are killed in between.

use std::{
    fs::{File, OpenOptions},
    path::Path,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Redis, TestDir, run_at};

/// A script that checks for a concurrent command, reads the counter, waits, and writes it back. Its parent is the
/// supervisor, and its grandparent is the run.
const INCREMENT: &str = r#"
: > running.$$
for other in running.*; do
    [ $other = running.$$ ] && continue
    { read -r line < /proc/${other#running.}/stat; } 2> /dev/null || continue
    set -- ${line##*) }
    [ "$1" = Z ] || echo $other >> overlaps
done
read -r line < /proc/$PPID/stat; set -- ${line##*) }
date +%s%N >> starts; echo $2 > holder.new; mv holder.new holder
n=$(cat counter); sleep 0.005; echo $((n + 1)) > counter.new; mv counter.new counter"#;

mod full {
    use super::*;

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn two_hundred_increments_on_a_directory_lose_no_update() {
        let dir = TestDir::new();
        Storm::new(&dir, &dir.url(), "30s", 200).run(&[]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn two_hundred_increments_on_redis_lose_no_update() {
        let (dir, redis) = (TestDir::new(), Redis::start());
        Storm::new(&dir, &redis.url(), "30s", 200).run(&[]);
    }
}

#[test]
fn killed_runs_lose_no_update_of_others_on_a_directory() {
    let dir = TestDir::new();
    let storm = Storm::new(&dir, &dir.url(), "10s", 100);
    storm.run(&[Victim::Any, Victim::Holder].repeat(10));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn killed_runs_lose_no_update_of_others_on_redis() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    // Each time a holder is killed, the other runs must wait for its lease to expire.
    let storm = Storm::new(&dir, &redis.url(), "3s", 100);
    storm.run(&[Victim::Any, Victim::Any, Victim::Any, Victim::Holder].repeat(3));
}

/// Which run is killed.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Any,
    Holder,
}

struct Storm<'a> {
    dir: &'a TestDir,
    runs: Vec<Child>,
    started: Instant,
    lease: Duration,
    /// A file lock that lets only one storm run at a time, because several would overload the machine.
    _alone: File,
}

impl<'a> Storm<'a> {
    fn new(dir: &'a TestDir, url: &str, ttl: &str, runs: usize) -> Self {
        let alone = append(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("storm"));
        alone.lock().unwrap();
        std::fs::write(dir.path("counter"), "0\n").unwrap();
        let started = Instant::now();
        let runs = (0..runs).map(|_| start(url, ttl, dir)).collect();
        Self { dir, runs, started, lease: lease(ttl), _alone: alone }
    }

    fn run(mut self, victims: &[Victim]) {
        let total = self.runs.len();
        let killed = self.kill(victims);
        let codes: Vec<_> = self.runs.iter_mut().map(|run| run.wait().unwrap().code()).collect();
        eprintln!(
            "{total} runs, {killed} kills, {:?}; the longest pause: {:?}",
            self.started.elapsed(),
            self.longest_pause()
        );

        let read = |name| self.dir.read(name);
        assert_eq!(read("overlaps"), "", "two commands ran at the same time");
        let dead = codes.iter().filter(|code| code.is_none()).count();
        let completed = codes.iter().filter(|code| **code == Some(0)).count();
        assert_eq!((dead, completed), (killed, total - killed), "{codes:?}\n{}", read("errors"));
        // A run may have been killed after its increment.
        let counter: usize = read("counter").trim().parse().unwrap();
        assert!((completed..=total).contains(&counter), "{counter} of {completed}");
        assert!(killed > 0 || counter == total);
        let pause = self.longest_pause();
        // Allow two leases, because the next holder may also be killed before its command has started.
        let longest = if killed == 0 { self.lease + Duration::from_secs(1) } else { self.lease * 2 };
        assert!(pause < longest, "nobody ran for {pause:?}");
    }

    /// Kills the victims at random intervals, and returns how many runs were killed.
    fn kill(&mut self, victims: &[Victim]) -> usize {
        let seed = seed();
        eprintln!("seed {seed}: POLYLOCK_SEED={seed} repeats the choice of victims");
        let mut random = Random(seed);
        let mut killed = Vec::new();
        for victim in victims {
            thread::sleep(Duration::from_millis(20 + random.below(60)));
            let alive =
                self.runs.iter_mut().filter_map(|run| run.try_wait().unwrap().is_none().then_some(run));
            let pids: Vec<_> =
                alive.map(|run| Pid::from_child(run)).filter(|pid| !killed.contains(pid)).collect();
            let pid = match victim {
                Victim::Holder => self.dir.read("holder").trim().parse().ok().and_then(Pid::from_raw),
                Victim::Any if pids.is_empty() => None,
                Victim::Any => Some(pids[usize::try_from(random.below(pids.len() as u64)).unwrap()]),
            };
            // Skip a holder that has exited in the meantime.
            if let Some(pid) = pid.filter(|pid| pids.contains(pid)) {
                kill_process(pid, Signal::KILL).unwrap();
                killed.push(pid);
            }
        }
        // A run that exited by itself just before the signal does not count as killed.
        self.runs
            .iter_mut()
            .filter(|run| killed.contains(&Pid::from_child(run)))
            .filter_map(|run| run.wait().unwrap().code().is_none().then_some(()))
            .count()
    }

    /// Returns the longest time between the starts of two consecutive commands.
    fn longest_pause(&self) -> Duration {
        let mut starts: Vec<u64> =
            self.dir.read("starts").lines().map(|nanoseconds| nanoseconds.parse().unwrap()).collect();
        starts.sort_unstable();
        let pauses = starts.windows(2).map(|pair| pair[1] - pair[0]);
        Duration::from_nanos(pauses.max().unwrap())
    }
}

impl Drop for Storm<'_> {
    fn drop(&mut self) {
        for run in &mut self.runs {
            let _ = run.kill();
            let _ = run.wait();
        }
    }
}

fn start(url: &str, ttl: &str, dir: &TestDir) -> Child {
    // Allow long timeouts, because this many processes are slow on a small machine.
    let mut url = format!("{url}?request_timeout=2s");
    if url.starts_with("redis:") {
        url += "&connect_timeout=30s";
    }
    let arguments = ["counter", "--wait=10m", "--ttl", ttl, "--grace=500ms", "--", "sh", "-c", INCREMENT];
    let mut run = run_at(&url, &dir.path(""), &arguments);
    run.stdout(Stdio::null()).stderr(append(&dir.path("errors"))).spawn().unwrap()
}

/// Returns the longest acceptable gap between two runs while others are waiting.
fn lease(ttl: &str) -> Duration {
    Duration::from_secs(ttl.trim_end_matches('s').parse().unwrap()) + Duration::from_millis(500)
}

fn append(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).unwrap()
}

fn seed() -> u64 {
    let given = std::env::var("POLYLOCK_SEED").ok().and_then(|seed| seed.parse().ok());
    given.unwrap_or_else(|| {
        let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
        u64::from(since.subsec_nanos()) | 1
    })
}

/// A xorshift64 random number generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}
