//! Divides the tests into jobs, each of which is one process.
//!
//! The conformance cases for one server form a single job, so that they share the server. The server tests of
//! `lock-kubernetes` also form a single job. Every other test is a job of its own.

use std::{ffi::OsStr, process::Command};

use super::ignored::Ignored;
use crate::{
    backends::from_conda_forge,
    programs::{Program, SERVER},
    step::{Result, stdout_of},
};

/// The runner's capacity. An ordinary test takes one place, and a demanding job takes several. Most tests wait for
/// leases to end, so two cores are enough.
pub(super) const PLACES: usize = 16;

/// How many cases share a server at once.
const CASES_AT_ONCE: usize = 8;

/// The number of places that a conformance suite takes. Two suites leave room for a few other tests.
const SUITE: usize = 6;

/// Replaces [`CASES_AT_ONCE`] if the server is a cluster or the cases are long.
const HEAVY_CASES_AT_ONCE: usize = 3;

/// A job with this many places leaves no room for a suite, or for another job of its size.
const ONE_AT_A_TIME: usize = PLACES - SUITE + 1;

/// The test program whose tests share one server, because that server takes many seconds to start.
const SHARES_A_SERVER: &str = "lock-kubernetes/server";

/// Tests that keep the processor busy, by a part of their name, and how many places each takes. The first match counts.
const DEMANDING: &[(&str, usize)] = &[
    ("full::members::", PLACES / 3),
    // etcd and its unoptimised client need both cores to answer a renewal within the short timeout of this case.
    ("on etcd recovery::a_burst_of_acquires", PLACES),
    ("recovery::a_burst_of_acquires", ONE_AT_A_TIME),
    ("overload::a_burst", ONE_AT_A_TIME),
    ("recovery::an_outage_shorter", PLACES / 4),
    ("conformance on etcd", ONE_AT_A_TIME),
    ("conformance on kubernetes", ONE_AT_A_TIME),
    // This suite takes fewer places than other suites, because it mostly waits for whole seconds to pass.
    ("conformance on memcached", PLACES / 4),
    // Each check races three clients as fast as the server answers.
    ("cli check::", PLACES / 4),
    ("check_passes_every_time", PLACES / 2),
    ("cron::alerts::full::", 2),
    ("cron::load::full::", PLACES),
    ("conformance::full::", PLACES / 2),
    ("default_settings::", PLACES / 2),
    ("power_cuts::", PLACES / 2),
    ("storm::", ONE_AT_A_TIME),
    ("awkward_commands", PLACES / 2),
    ("commands_of_another_user", PLACES / 2),
    ("one_of::four_of_twenty", PLACES / 2),
    ("backends::full::", PLACES / 2),
    ("cli bench::", PLACES / 4),
    ("quorum_model::", PLACES),
    // Each of these tests starts a JVM.
    ("lock-zookeeper/server", 2),
    // Each of these tests starts a kube-apiserver.
    ("::kubernetes::", SUITE),
    // This test runs alone, because etcd needs a second of CPU time to check each password, and gives up if the check
    // takes too long.
    ("a_login_that_takes_longer_than_a_request_succeeds", PLACES),
    ("full::precedence::", PLACES / 2),
    ("many_locked_rows", PLACES / 2),
    ("full::galera::", PLACES / 2),
    ("full::mysql", PLACES / 4),
    ("bench/workloads full::", PLACES),
    ("bench/own_backend full::", PLACES),
    ("bench/own_backend", PLACES / 4),
];

/// Which tests to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tests {
    /// All tests that no other variant selects.
    Usual,
    /// The conformance suites on servers that are reserved for full runs, and the tests in a module `full`.
    Slow,
    /// The tests in `default_settings::full` of the command.
    Defaults,
    /// The conformance suite at full length, on the default server of each backend.
    FullTier,
    /// The tests in a module `full` of the program `upgrade`. They get the commands of earlier releases.
    Upgrades,
    /// The tests in `backups::full` of the command.
    Backups,
    /// The tests in `power_cuts::full` of the command.
    PowerCuts,
    /// The tests in `cron::alerts::full` of the command. They need Prometheus.
    Alerts,
    /// The tests in `every_backend::full`. They get a Python that has the package.
    Forks,
}

pub(super) struct Job {
    pub(super) title: String,
    pub(super) command: Command,
    /// How many of the [`PLACES`] the job takes.
    pub(super) places: usize,
    /// Whether the job runs many tests, and so takes longer than other jobs.
    pub(super) is_suite: bool,
    /// Whether the job runs an example. An example prints no test results, and counts as one test.
    pub(super) is_example: bool,
}

/// The variable that gives a conformance case longer leases, and makes it fail if it stalls.
const AFTER_STALL: &str = "POLYLOCK_AFTER_STALL";

/// Returns the jobs for these backends. If no backend is named, returns all jobs, except that [`Tests::Usual`] leaves
/// out the servers from conda-forge.
pub(super) fn list(programs: &[Program], tests: Tests, backends: &[String]) -> Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for program in programs {
        let is_wanted = |test: &str| {
            let is_left_out =
                tests == Tests::Usual && backends.is_empty() && needs_conda_forge(program, test);
            is_about(program, test, backends) && !is_left_out
        };
        if program.is_conformance() {
            for (number, server) in program.servers()?.into_iter().enumerate() {
                let is_in_tier = match tests {
                    Tests::Usual => !server.only_in_full,
                    Tests::Slow => server.only_in_full,
                    Tests::FullTier => number == 0 && program.is_suite_of_the_product(),
                    Tests::Defaults
                    | Tests::Upgrades
                    | Tests::Backups
                    | Tests::PowerCuts
                    | Tests::Alerts
                    | Tests::Forks => false,
                };
                if is_in_tier && is_wanted("") || server.only_in_full && backends.contains(&server.name) {
                    jobs.extend(suite(program, &server.name, tests)?);
                }
            }
        } else if program.is_example {
            // Skip the examples of the backend crates, because they need the URL of a server.
            if tests == Tests::Usual && backends.is_empty() && program.backend().is_none() {
                let job = Job::single(format!("example {}", program.target), program.command());
                jobs.push(Job { is_example: true, ..job });
            }
        } else {
            let ignored = Ignored::read(program, &names(program.command().arg("--ignored"))?)?;
            let mut names = names(&mut program.command())?;
            names.retain(|name| kind(program, name) == tests && is_wanted(name) && ignored.is_test(name));
            let title = format!("{}/{}", program.package(), program.target);
            let exactly = |names: &[String]| {
                let mut command = program.command();
                command
                    .args(ignored.can_run(names).then_some("--include-ignored"))
                    .arg("--exact")
                    .args(names);
                command
            };
            if title == SHARES_A_SERVER && !names.is_empty() {
                let mut command = exactly(&names);
                command.arg(format!("--test-threads={HEAVY_CASES_AT_ONCE}"));
                jobs.push(Job { title, command, places: SUITE, is_suite: true, is_example: false });
            } else {
                let job = |name| Job::single(format!("{title} {name}"), exactly(std::slice::from_ref(name)));
                jobs.extend(names.iter().map(job));
            }
        }
    }
    Ok(jobs)
}

/// Fails if an entry of [`DEMANDING`] matches no test, because renaming a test would silently end its reservation.
pub(super) fn check_demanding(programs: &[Program]) -> Result {
    let mut titles = Vec::new();
    for program in programs.iter().filter(|program| !program.is_example) {
        let prefixes = if program.is_conformance() {
            program.servers()?.iter().map(|server| format!("conformance on {}", server.name)).collect()
        } else {
            vec![format!("{}/{}", program.package(), program.target)]
        };
        for name in names(&mut program.command())? {
            titles.extend(prefixes.iter().map(|prefix| format!("{prefix} {name}")));
        }
    }
    match DEMANDING.iter().find(|(part, _)| !titles.iter().any(|title| title.contains(part))) {
        Some((part, _)) => Err(format!("no test matches {part:?} of DEMANDING in {}", file!()).into()),
        None => Ok(()),
    }
}

impl Job {
    fn single(title: String, command: Command) -> Self {
        Self { places: demand(&title).unwrap_or(1), title, command, is_suite: false, is_example: false }
    }

    /// Returns a job that runs one of this job's conformance cases alone, because a stall has left it untested.
    pub(super) fn after_stall(&self, case: &str) -> Self {
        let mut command = Command::new(self.command.get_program());
        // Keep the program behind `.cargo/isolate` and the tier, but not the choice of cases.
        let is_selection = |word: &&OsStr| ["--skip", "--exact"].map(OsStr::new).contains(word);
        command.args(self.command.get_args().take_while(|word| !is_selection(word))).args(["--exact", case]);
        command.envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
            .env(AFTER_STALL, "1")
            .current_dir(self.command.get_current_dir().unwrap_or_else(|| ".".as_ref()));
        let title = format!("{} {case}, after a stall", self.title.trim_end_matches(case).trim_end());
        Self { title, command, places: PLACES, is_suite: true, is_example: false }
    }
}

/// Returns the jobs of a conformance program on one server: a job for each demanding case, and one for all others.
fn suite(program: &Program, server: &str, tests: Tests) -> Result<Vec<Job>> {
    let mut jobs = Vec::new();
    let command = || {
        let mut command = program.command();
        command.env(SERVER, server).args((tests == Tests::FullTier).then_some("--full"));
        command
    };
    let title = format!("conformance on {server}");
    // The full tier does ten times the work, and the slow tests run clusters of several servers.
    let is_heavy = tests != Tests::Usual;
    let mut suite = command();
    for case in names(&mut command())?.into_iter().filter(|case| demand(case).is_some()) {
        suite.args(["--skip", &case]);
        let mut alone = command();
        alone.args(["--exact", &case]);
        let job = Job::single(format!("{title} {case}"), alone);
        jobs.push(if is_heavy { Job { places: PLACES, ..job } } else { job });
    }
    let threads = if is_heavy { HEAVY_CASES_AT_ONCE } else { CASES_AT_ONCE };
    // In ordinary runs, the backends without a server keep their suite's own, higher number of threads.
    if is_heavy || !matches!(program.backend(), Some("memory" | "file")) {
        suite.arg(format!("--test-threads={threads}"));
    }
    let places = if is_heavy { PLACES / 2 } else { demand(&title).unwrap_or(SUITE) };
    jobs.push(Job { title, command: suite, places, is_suite: true, is_example: false });
    Ok(jobs)
}

fn names(program: &mut Command) -> Result<Vec<String>> {
    let lines = stdout_of(program.arg("--list"))?;
    Ok(lines.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

fn demand(title: &str) -> Option<usize> {
    DEMANDING.iter().find(|(part, _)| title.contains(part)).map(|(_, places)| *places)
}

fn kind(program: &Program, test: &str) -> Tests {
    match (is_in_module(test, "full"), &*program.target) {
        (false, _) => Tests::Usual,
        (true, "upgrade") => Tests::Upgrades,
        (true, "cli") if is_in_module(test, "default_settings") => Tests::Defaults,
        (true, "cli") if is_in_module(test, "backups") => Tests::Backups,
        (true, "cli") if is_in_module(test, "power_cuts") => Tests::PowerCuts,
        (true, "cli") if is_in_module(test, "alerts") => Tests::Alerts,
        (true, "facade") if is_in_module(test, "every_backend") => Tests::Forks,
        (true, _) => Tests::Slow,
    }
}

/// Returns `true` if the test concerns one of these backends, because it is in the backend's crate or in a module that
/// is named after the backend.
fn is_about(program: &Program, test: &str, backends: &[String]) -> bool {
    if program.package() == "lock-sql" {
        return backends.is_empty()
            || backends.iter().any(|backend| backend == "mysql" || backend == "postgres");
    }
    let is_about = |backend: &String| {
        program.backend().map_or_else(|| is_in_module(test, backend), |own| own == backend)
    };
    backends.is_empty() || backends.iter().any(is_about)
}

fn needs_conda_forge(program: &Program, test: &str) -> bool {
    is_about(program, test, &from_conda_forge())
}

fn is_in_module(test: &str, module: &str) -> bool {
    test.split("::").any(|part| part == module)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(package: &str, target: &str) -> Program {
        Program { folder: package.into(), target: target.into(), is_example: false, path: "none".into() }
    }

    #[test]
    fn a_backend_has_the_tests_of_its_crate_and_of_modules_with_its_name() {
        let redis = ["redis".to_owned()];
        assert!(is_about(&program("lock-redis", "lib"), "keys::tests::a", &redis));
        assert!(is_about(&program("lock-cli", "cli"), "backends::redis::a", &redis));
        assert!(!is_about(&program("lock-cli", "cli"), "backends::etcd::like_redis", &redis));
        assert!(!is_about(&program("lock-etcd", "server"), "redis::a", &redis));
        assert!(is_about(&program("lock-etcd", "server"), "a", &[]));
        assert!(is_about(&program("lock-sql", "lib"), "a", &["postgres".to_owned()]));
    }

    #[test]
    fn only_tests_of_kubernetes_and_s3_need_conda_forge() {
        assert!(needs_conda_forge(&program("lock-s3", "conformance"), ""));
        assert!(needs_conda_forge(&program("lock-cli", "cli"), "backends::kubernetes::a"));
        assert!(!needs_conda_forge(&program("lock-cli", "cli"), "backends::redis::a"));
        assert!(!needs_conda_forge(&program("lock-document", "conformance"), ""));
    }

    #[test]
    fn a_demanding_entry_without_a_test_is_an_error() {
        assert!(check_demanding(&[]).unwrap_err().to_string().contains(DEMANDING[0].0));
    }

    #[test]
    fn only_a_module_named_full_leaves_the_usual_tests() {
        assert!(kind(&program("lock-redis", "server"), "a_full_server::is_full") == Tests::Usual);
        assert!(kind(&program("lock-mysql", "server"), "pool::a::full::mysql") == Tests::Slow);
        assert!(kind(&program("lock-cli", "upgrade"), "redis::full::a") == Tests::Upgrades);
    }
}
