//! Clocks, distributions, CPU time, memory, and the core that a process runs on.

use std::{fs, time::Duration};

use hdrhistogram::Histogram;
use rustix::{
    process::Pid,
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
    time::{ClockId, clock_gettime},
};

use crate::{
    failure::{Failure, Result},
    results::Times,
};

/// Returns the time in nanoseconds on the monotonic clock, which all processes of a machine share.
pub(crate) fn now() -> u64 {
    nanos(clock_gettime(ClockId::Monotonic))
}

/// Returns the CPU time that this process has used.
pub(crate) fn cpu_time() -> Duration {
    Duration::from_nanos(nanos(clock_gettime(ClockId::ProcessCPUTime)))
}

fn nanos(time: rustix::time::Timespec) -> u64 {
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// Returns the resident memory of this process, in bytes.
pub(crate) fn resident() -> Result<u64> {
    let text = fs::read_to_string("/proc/self/statm")?;
    let pages = text.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok());
    let pages = pages.ok_or_else(|| Failure::new("/proc/self/statm cannot be read"))?;
    Ok(pages * rustix::param::page_size() as u64)
}

/// A distribution of times between a tenth of a microsecond and many minutes.
pub(crate) struct Latencies(Histogram<u64>);

impl Latencies {
    pub(crate) fn new() -> Self {
        // Three significant digits are always valid.
        Self(Histogram::new(3).unwrap_or_else(|_| unreachable!("three digits are few enough")))
    }

    pub(crate) fn add(&mut self, nanos: u64) {
        // The histogram resizes itself, so no value is out of range.
        let _ = self.0.record(nanos);
    }

    pub(crate) fn join(&mut self, other: &Self) {
        let _ = self.0.add(&other.0);
    }

    /// Returns the median in microseconds.
    pub(crate) fn median(&self) -> f64 {
        self.quantile(0.5)
    }

    fn quantile(&self, part: f64) -> f64 {
        self.0.value_at_quantile(part) as f64 / 1_000.0
    }

    pub(crate) fn times(&self) -> Times {
        Times {
            count: self.0.len(),
            min: self.0.min() as f64 / 1_000.0,
            p50: self.quantile(0.5),
            p90: self.quantile(0.9),
            p99: self.quantile(0.99),
            p999: self.quantile(0.999),
            max: self.0.max() as f64 / 1_000.0,
        }
    }
}

/// Repeats an operation, and returns its median time in milliseconds.
#[cfg(feature = "suite")]
pub(crate) fn median_ms(
    times: usize,
    mut operation: impl FnMut() -> std::io::Result<()>,
) -> std::io::Result<f64> {
    let mut latencies = Latencies::new();
    for _ in 0..times {
        let begin = now();
        operation()?;
        latencies.add(now() - begin);
    }
    Ok(latencies.median() / 1e3)
}

/// Pins this process and the server's processes to one core until this value is dropped.
#[derive(Debug)]
pub(crate) struct Pinned(Vec<Process>);

/// A pinned process, and the previous affinity of its threads.
#[derive(Debug)]
struct Process {
    id: u32,
    threads: Vec<(Pid, CpuSet)>,
}

impl Pinned {
    /// Pins this process and the processes `servers` to one core. Returns `None` if a process cannot be pinned.
    pub(crate) fn new(servers: &[u32]) -> Option<Self> {
        let own = sched_getaffinity(None).ok()?;
        let core = (0..CpuSet::MAX_CPU).find(|core| own.is_set(*core))?;
        let mut one = CpuSet::new();
        one.set(core);
        let mut moved = Self(Vec::new());
        for id in servers.iter().copied().chain([std::process::id()]) {
            let mut process = Process { id, threads: Vec::new() };
            let refused = threads(id).into_iter().any(|thread| !process.pin(thread, &one));
            moved.0.push(process);
            if refused {
                return None;
            }
        }
        Some(moved)
    }
}

impl Process {
    /// Pins a thread. Returns `false` if that fails, unless the thread has exited.
    fn pin(&mut self, thread: Pid, core: &CpuSet) -> bool {
        let before = sched_getaffinity(Some(thread)).ok();
        match before.filter(|_| sched_setaffinity(Some(thread), core).is_ok()) {
            Some(before) => {
                self.threads.push((thread, before));
                true
            }
            None => rustix::process::test_kill_process(thread).is_err(),
        }
    }

    /// Returns a thread's previous affinity. A thread that started during the pinning gets the main thread's previous
    /// affinity.
    fn before(&self, thread: Pid) -> Option<&CpuSet> {
        let main = |thread: Pid| thread.as_raw_nonzero().get().unsigned_abs() == self.id;
        let found = self.threads.iter().find(|(known, _)| *known == thread);
        found.or_else(|| self.threads.iter().find(|(known, _)| main(*known))).map(|(_, mask)| mask)
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        for process in &self.0 {
            // Restore new child processes too, such as PostgreSQL sessions, because they have inherited the pinning
            // from their parent.
            let mut family = crate::process::with_children(&[process.id]);
            family.retain(|id| *id == process.id || self.0.iter().all(|known| known.id != *id));
            // List the threads twice, because a thread that is still pinned may start another one.
            for thread in family.repeat(2).into_iter().flat_map(threads) {
                if let Some(mask) = process.before(thread) {
                    let _ = sched_setaffinity(Some(thread), mask);
                }
            }
        }
    }
}

fn threads(process: u32) -> Vec<Pid> {
    let Ok(folder) = fs::read_dir(format!("/proc/{process}/task")) else { return Vec::new() };
    let ids = folder.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(Pid::from_raw).collect()
}

/// Describes the machine for the results.
pub(crate) fn machine() -> crate::results::Machine {
    let line = |path: &str, key: &str| -> Option<String> {
        let text = fs::read_to_string(path).ok()?;
        let line =
            text.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix([':', '=']));
        line.map(|value| value.trim().trim_matches('"').to_owned())
    };
    let memory = line("/proc/meminfo", "MemTotal");
    let kib = memory.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let name = line("/etc/os-release", "PRETTY_NAME").unwrap_or_else(|| std::env::consts::OS.into());
    crate::results::Machine {
        cpus: std::thread::available_parallelism().map_or(1, Into::into),
        cpu: line("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.into()),
        memory_bytes: kib * 1024,
        system: format!("{name}, kernel {}", kernel.trim()),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        process::{Command, Stdio},
        sync::mpsc,
        thread,
    };

    use super::*;

    #[test]
    fn latencies_have_percentiles_in_microseconds() {
        let mut latencies = Latencies::new();
        (1..=1000).for_each(|micros| latencies.add(micros * 1_000));
        let times = latencies.times();
        assert_eq!(times.count, 1000);
        assert!((times.p50 - 500.0).abs() < 1.0 && (times.p99 - 990.0).abs() < 1.5, "{times:?}");
        assert!((times.max - 1000.0).abs() < 1.5, "{times:?}");
        assert!((times.min - 1.0).abs() < 0.01, "{times:?}");
    }

    /// If this variable is set, [`pinning_ends_for_every_thread`] acts as the child process, which starts a thread on
    /// request.
    const CHILD: &str = "POLYLOCK_BENCH_PINNED_CHILD";

    #[test]
    fn pinning_ends_for_every_thread() {
        if std::env::var_os(CHILD).is_some() {
            return start_a_thread_when_told();
        }
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture", "measure::tests::pinning_ends_for_every_thread"])
            .env(CHILD, "")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut words = BufReader::new(child.stdout.take().unwrap()).lines().map(|line| line.unwrap());
        let mut number = |word: &str| {
            let said = words.find_map(|line| Some(line.split_once(word)?.1.trim().to_owned()));
            Pid::from_raw(said.unwrap().parse().unwrap()).unwrap()
        };
        let first = number("first thread:");
        let all = sched_getaffinity(None).unwrap();
        let mask = |thread: Pid| sched_getaffinity(Some(thread)).unwrap();

        let pinned = Pinned::new(&[child.id()]).unwrap();
        assert_eq!((mask(first).count(), sched_getaffinity(None).unwrap().count()), (1, 1));
        child.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
        let born = number("born:");
        let (end, ended) = mpsc::channel::<()>();
        let (tell, told) = mpsc::channel();
        let own = thread::spawn(move || {
            tell.send(rustix::thread::gettid()).unwrap();
            let _ = ended.recv();
        });
        let own_born = told.recv().unwrap();
        assert_eq!((mask(born).count(), mask(own_born).count()), (1, 1));

        let mut session = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();

        drop(pinned);
        assert_eq!(mask(Pid::from_child(&session)), all);
        session.wait().unwrap();
        for thread in [first, born, own_born] {
            assert_eq!(mask(thread), all);
        }
        assert_eq!(sched_getaffinity(None).unwrap(), all);
        drop(end);
        own.join().unwrap();
        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }

    #[allow(clippy::print_stdout, reason = "the parent reads it")]
    fn start_a_thread_when_told() {
        // Start with a newline, because the test harness has not finished its line.
        println!("\nfirst thread: {}", rustix::thread::gettid().as_raw_nonzero());
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).unwrap();
        let (end, ended) = mpsc::channel::<()>();
        let born = thread::spawn(move || {
            println!("\nborn: {}", rustix::thread::gettid().as_raw_nonzero());
            let _ = ended.recv();
        });
        std::io::stdin().read_line(&mut line).unwrap();
        drop(end);
        born.join().unwrap();
        assert_eq!(line, "go\n");
    }

    #[test]
    fn the_machine_is_known() {
        let machine = machine();
        assert!(machine.cpus > 0 && machine.memory_bytes > 1 << 20, "{machine:?}");
        assert!(resident().unwrap() > 1 << 16);
    }
}
