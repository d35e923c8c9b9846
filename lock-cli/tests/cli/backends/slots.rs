//! A job that runs once per slot on three machines, some of which are killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    process::{Child, Stdio},
    thread,
    time::{Duration, SystemTime},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{TestDir, children, polylock, runs};

const MACHINES: u64 = 3;

/// A script that logs any overlap with another run, and logs its completion. `$1` is the machine, `$2` how long it
/// takes, and `$3` whether it fails.
const WORK: &str = r#"
    exec 9> working
    flock --nonblock 9 || echo "$POLYLOCK_SLOT $1 overlap" >> log
    sleep "$2"
    [ "$3" = fails ] && exit 1
    echo "$POLYLOCK_SLOT $1 done" >> log
"#;

/// What happens to a machine in one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Lives,
    /// The machine's command fails.
    Fails,
    /// `polylock` and all that it started are killed.
    Dies(Duration),
    /// Only COMMAND and what it started are killed.
    CommandDies(Duration),
}

/// Returns all descendants of a process.
fn descendants(pid: Pid) -> Vec<Pid> {
    children(pid).into_iter().flat_map(|child| [vec![child], descendants(child)].concat()).collect()
}

/// Runs the job for some slots, or for `POLYLOCK_SLOTS` of them, and checks that each is done once, unless a run
/// is interrupted.
pub(crate) fn once_per_slot(url: &str, period: Duration) {
    let count = env::var("POLYLOCK_SLOTS").map_or(3, |count| count.parse().unwrap());
    let dir = TestDir::new();
    // Begin with a slot that is at least one period away.
    let first = seconds_since_1970() / period.as_secs() + 2;
    let machines: Vec<_> = (0..MACHINES)
        .map(|machine| {
            let (url, folder) = (url.to_owned(), dir.path(""));
            thread::spawn(move || {
                let mut interrupted = BTreeSet::new();
                let mut jobs = Vec::new();
                for slot in first..first + count {
                    let start = Duration::from_secs(slot * period.as_secs());
                    // Start at a random time within the first fifth of the slot.
                    sleep_until(start + period.mul_f64(random() / 5.0));
                    let fate = fate(machine, slot, period);
                    let failing = if fate == Fate::Fails { "fails" } else { "works" };
                    let work = (period / 10).as_secs_f64().to_string();
                    let mut command = polylock();
                    command.args(["run", "report", "--once-per", &format!("{}s", period.as_secs())]);
                    command.args(["--ttl", &format!("{}ms", period.as_millis() / 5)]);
                    command.args(["--", "sh", "-c", WORK, "sh", &machine.to_string(), &work, failing]);
                    command.env("POLYLOCK_URL", &url).current_dir(&folder);
                    let errors = fs::File::options().create(true).append(true).open(folder.join("errors"));
                    command.stdout(Stdio::null()).stderr(errors.unwrap());
                    let child = command.spawn().unwrap();
                    jobs.push((slot, thread::spawn(move || meet(child, fate))));
                }
                for (slot, job) in jobs {
                    if job.join().unwrap() {
                        interrupted.insert((slot * period.as_secs(), machine.to_string()));
                    }
                }
                interrupted
            })
        })
        .collect();
    let interrupted: BTreeSet<_> = machines.into_iter().flat_map(|machine| machine.join().unwrap()).collect();

    let (log, errors) = (dir.read("log"), dir.read("errors"));
    assert!(!log.contains("overlap"), "two at work:\n{log}");
    let mut done = BTreeMap::<u64, Vec<String>>::new();
    for line in log.lines() {
        let (slot, machine) = line.strip_suffix(" done").unwrap().split_once(' ').unwrap();
        let slot: jiff::Timestamp = slot.parse().unwrap();
        done.entry(slot.as_second().unsigned_abs()).or_default().push(machine.into());
    }
    assert!(!done.is_empty(), "all slots were missed:\n{errors}");
    let mut repeated = 0;
    for slot in (first..first + count).map(|slot| slot * period.as_secs()) {
        let Some(by) = done.get(&slot) else {
            // On a busy machine, even the run that is never killed can lose its lock and exit with 79.
            let survivor = survivor(slot / period.as_secs());
            assert!(
                interrupted.contains(&(slot, survivor.to_string())),
                "slot {slot} was missed:\n{log}{errors}"
            );
            eprintln!("slot {slot} was missed, because machine {survivor} lost its lock:\n{errors}");
            continue;
        };
        // Do not count interrupted machines, which may have done the work without recording the slot as done.
        let complete = by.iter().filter(|machine| !interrupted.contains(&(slot, (*machine).clone()))).count();
        assert!(complete <= 1, "slot {slot} was done by {by:?}:\n{log}");
        repeated += by.len() - 1;
    }
    let interrupted = interrupted.len();
    eprintln!("{count} slots: {interrupted} runs interrupted, {repeated} jobs repeated because of that");
}

/// Returns the machine that is neither killed nor made to fail in this slot.
fn survivor(slot: u64) -> u64 {
    slot % MACHINES
}

fn fate(machine: u64, slot: u64, period: Duration) -> Fate {
    let when = period.mul_f64(random() / 8.0);
    match (random() * 10.0) as u32 {
        _ if machine == survivor(slot) => Fate::Lives,
        0..=1 => Fate::Fails,
        2..=4 => Fate::Dies(when),
        5..=6 => Fate::CommandDies(when),
        _ => Fate::Lives,
    }
}

/// Kills the run if `fate` says so, and waits for it. Returns whether its work may have been interrupted.
fn meet(mut run: Child, fate: Fate) -> bool {
    let pid = Pid::from_child(&run);
    let mut killed = false;
    if let Fate::Dies(when) | Fate::CommandDies(when) = fate {
        thread::sleep(when);
        // Collect the processes to kill from `polylock`, its supervisor, COMMAND, and COMMAND's descendants.
        let mut family = descendants(pid);
        match fate {
            Fate::Dies(_) => family.insert(0, pid),
            _ => drop(family.drain(..family.len().min(1))),
        }
        for process in family.into_iter().filter(|process| runs(*process)) {
            killed |= kill_process(process, Signal::KILL).is_ok();
        }
    }
    let status = run.wait().unwrap();
    // Exit code 79 means that the lock was lost, which can happen on a busy machine.
    killed || status.code() == Some(79)
}

fn seconds_since_1970() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
}

fn sleep_until(since_1970: Duration) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    thread::sleep(since_1970.saturating_sub(now));
}

/// Returns a random number between 0 and 1.
fn random() -> f64 {
    use std::hash::{BuildHasher, RandomState};
    (RandomState::new().hash_one(0) >> 11) as f64 / (1_u64 << 53) as f64
}
