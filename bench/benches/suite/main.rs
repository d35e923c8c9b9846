//! The program behind `cargo xtask bench`, which starts its own servers and measures them.

mod fleet;
mod servers;
mod session;

use std::{
    env,
    error::Error,
    fmt, fs,
    future::pending,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Parser, ValueEnum};
use lock_bench::{
    Failure, Plan, PlanArguments, Silent, report,
    results::{Results, Settings, Workload},
    suite::{SuiteResults, write_section},
};
use servers::Backend;
use session::Session;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The file in which a run saves the results that it uses for `docs/benchmarks.md`.
const SAVED: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/benchmarks.json");

/// Measures polylock, the bare drivers and other libraries, and writes docs/benchmarks.md.
///
/// By default, the headline figures have 5 rounds of 2 s. If a measurement fails, the results are saved but the page is
/// not written. A run with backends, --parts, --only, --skip or --quick only prints its tables, unless you add --merge.
/// The exceptions are `--parts fleet` and `--parts new-names` without backends, which rewrite their own sections.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Arguments {
    /// Measure only these backends
    backends: Vec<Backend>,
    #[command(flatten)]
    plan: PlanArguments,
    /// Measure only these parts [default: all; --only omits command; --only, --skip and --quick omit fleet and new-names]
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    parts: Vec<Part>,
    /// Where the servers that sync to disk keep their data; every user must be able to enter it
    #[arg(long, value_name = "FOLDER", default_value = "/var/tmp")]
    disk: PathBuf,
    /// Update saved results with these measurements, and write the page [default: the last full run]
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = SAVED)]
    merge: Option<PathBuf>,
    /// Also write the results as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the page from saved results without measuring [default: the last full run]
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = SAVED)]
    #[arg(conflicts_with_all = ["backends", "json", "merge", "parts", "PlanArguments"])]
    from: Option<PathBuf>,
    /// Makes this a child process, which measures a fleet with this number of clients and prints JSON.
    #[arg(long, hide = true)]
    one_fleet: Option<usize>,
    /// `cargo bench` passes this.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// All workloads, on servers whose data is in memory
    Local,
    /// Three workloads, through a link with round trips of 1 ms
    Link,
    /// The same three, on servers that sync each write to disk
    Disk,
    /// Locks on names that are used only once
    NewNames,
    /// The whole time of `polylock run`
    Command,
    /// The connections and requests of 20 and of 200 independent clients
    Fleet,
}

impl Part {
    /// Returns the title of this part's section in `docs/benchmarks.md`, if the part can rewrite that section alone.
    fn section(self) -> Option<&'static str> {
        match self {
            Self::NewNames => Some("New names"),
            Self::Fleet => Some("Many clients"),
            _ => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

fn main() -> ExitCode {
    if let Some(code) = lock_bench::reexecuted() {
        return code;
    }
    bench(&Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("bench: {error}");
        ExitCode::FAILURE
    })
}

#[allow(clippy::print_stdout)] // The table is what the program is for.
fn bench(arguments: &Arguments) -> Result<ExitCode> {
    if let (Some(clients), &[backend]) = (arguments.one_fleet, &*arguments.backends) {
        let load = fleet::measure_one(backend, clients)
            .map_err(|error| format!("{backend}, {clients} clients: {error}"))?;
        println!("{}", serde_json::to_string(&load)?);
        return Ok(ExitCode::SUCCESS);
    }
    let current = PathBuf::from(env::var_os("POLYLOCK_CURRENT_DIR").unwrap_or_default());
    if let Some(path) = &arguments.from {
        write_page(&read(&current.join(path))?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let plan = arguments.plan.apply(default_plan()).map_err(text)?;
    let empty = block_on(lock_bench::run(&plan, &Silent, pending()))?;
    let is_whole =
        arguments.backends.is_empty() && arguments.parts.is_empty() && !arguments.plan.is_partial();
    let (results, saved) = match arguments.merge.as_ref().map(|path| current.join(path)) {
        Some(path) => (read_to_merge(&path, &empty)?, Some(path)),
        None => (empty.into(), is_whole.then(|| SAVED.into())),
    };
    let files = saved.iter().chain(&arguments.json).map(|path| current.join(path)).collect();
    let mut session = Session {
        plan,
        is_partial: arguments.plan.is_partial(),
        parts: arguments.parts(),
        disk: current.join(&arguments.disk),
        files,
        results,
    };
    let backends = &arguments.backends;
    session.measure(&if backends.is_empty() { Backend::on_the_page() } else { backends.clone() })?;

    print!("{}", report::suite_tables(&session.results));
    if let Some(path) = saved {
        eprintln!("bench: the results are saved in {}", path.display());
        write_page(&session.results)?;
    } else if backends.is_empty()
        && let [part] = *arguments.parts
        && let Some(title) = part.section()
    {
        let page = docs().join("benchmarks.md");
        write_section(&session.results, title, &page)
            .map_err(|error| format!("cannot write {}: {error}", page.display()))?;
        eprintln!("bench: wrote the section {title:?} of {}", page.display());
    }
    let broken = session.results.broken();
    broken.iter().for_each(|what| eprintln!("bench: {what}"));
    Ok(if broken.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Arguments {
    fn parts(&self) -> Vec<Part> {
        let is_chosen = |part: &Part| match &*self.parts {
            [] if matches!(part, Part::NewNames | Part::Fleet) => !self.plan.is_partial(),
            [] => *part != Part::Command || !self.plan.names_workloads(),
            parts => parts.contains(part),
        };
        Part::value_variants().iter().copied().filter(is_chosen).collect()
    }
}

/// Returns the plan for the figures in `docs/benchmarks.md`.
fn default_plan() -> Plan {
    let mut plan = Plan::new(Vec::<String>::new());
    plan.workloads.retain(|workload| !matches!(workload, Workload::HandoverWithin | Workload::Holding));
    (plan.rounds, plan.seconds, plan.peers) = (5, 2.0, true);
    // Hold the locks for a third of the ttl, so that each lock is renewed once.
    plan.holding = plan.ttl / 3;
    plan.commit = env::var("POLYLOCK_COMMIT").ok();
    plan.note = Path::new("/dev/shm").is_dir().then(|| "data in memory (tmpfs)".to_owned());
    plan
}

fn read(path: &Path) -> Result<SuiteResults> {
    let read = || -> Result<SuiteResults> { Ok(serde_json::from_slice(&fs::read(path)?)?) };
    Ok(read().map_err(|error| format!("cannot read {}: {error}", path.display()))?)
}

/// Reads saved results, and refuses them if their method or machine differs from `new`. The page can describe only one
/// method.
fn read_to_merge(path: &Path, new: &Results) -> Result<SuiteResults> {
    let saved = read(path)?;
    let method = |Results { settings, machine, .. }: &Results| {
        let Settings { rounds, seconds, holding, .. } = settings;
        format!(
            "{rounds} rounds of {seconds} s and {holding} s of holding on {} x {}",
            machine.cpus, machine.cpu
        )
    };
    let (old, new) = (method(&saved.local), method(new));
    if old == new {
        Ok(saved)
    } else {
        Err(format!("{} has {old}, but this run has {new}", path.display()).into())
    }
}

fn write_page(results: &SuiteResults) -> Result {
    let page = docs().join("benchmarks.md");
    report::write_manual(results, &docs())
        .map_err(|error| format!("cannot write {}: {error}", page.display()))?;
    eprintln!("bench: wrote {} and its charts", page.display());
    Ok(())
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs")
}

/// Runs a future on a runtime of its own, so that no task of one part runs during the next.
fn block_on<T>(future: impl Future<Output = T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(future);
    runtime.shutdown_background();
    Ok(output)
}

fn text(failure: Failure) -> String {
    failure.to_string()
}
