use std::{
    env, io,
    process::{Command, ExitCode},
    sync::{Arc, Once},
    time::Duration,
};

use lock_core::{backend::Mutex, guarantees::Scope};

use libtest_mimic::{Arguments, Completion, Failed, Trial};
use tokio_util::sync::CancellationToken;

use crate::{
    Fixture, Need, Server, Test,
    case::Case,
    cases,
    history::History,
    law::Law,
    logs, mutants,
    play::{explain, play},
    soak::{self, Settings},
    verdict::Verdict,
};

/// The environment variable that chooses the full tier, as `--full` does.
pub(crate) const FULL: &str = "POLYLOCK_FULL";

/// The variable with which `cargo xtask test` runs a case again that has stalled. The case then gets longer leases, and
/// fails if it stalls again.
const AFTER_STALL: &str = "POLYLOCK_AFTER_STALL";

/// The groups whose cases run a second time with added latency. The full tier adds the groups in `FAR_IN_FULL`.
const FAR: &[&str] = &["exclusion", "laws"];
const FAR_IN_FULL: &[&str] = &["inspection", "records", "shares"];

/// The added latency, which is typical between two data centres. Cases that run with it are named `at_20_ms::…`.
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Lists or runs the cases that apply to the fixture, as the command line says.
pub(crate) fn run(fixture: Arc<dyn Fixture>, default_threads: Option<usize>) -> ExitCode {
    let mut arguments: Vec<String> = env::args().collect();
    if arguments.iter().any(|argument| argument == "--list-law-mutants") {
        return list_law_mutants(&*fixture);
    }
    match Settings::from_arguments(&arguments) {
        Ok(None) => {}
        Ok(Some(settings)) => {
            logs::start();
            return soak::run(fixture, settings);
        }
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::FAILURE;
        }
    }
    let full = arguments.iter().any(|argument| argument == "--full") || env::var_os(FULL).is_some();
    arguments.retain(|argument| argument != "--full");
    let mut arguments = Arguments::from_iter(arguments);
    arguments.test_threads = arguments.test_threads.or_else(|| default_threads.filter(|_| !full));
    logs::start();

    let harness = Arc::new(Harness {
        fixture,
        full,
        exact: arguments.exact,
        is_after_stall: env::var_os(AFTER_STALL).is_some(),
        shared: Mutex::default(),
        first_failure: Once::new(),
    });
    let all: Vec<_> = cases::all().collect();
    let applicable = all.iter().filter(|(group, case)| applies(group, case, &*harness.fixture, full));
    let near = applicable.clone().map(|(group, case)| harness.trial(group, case, Duration::ZERO));
    let mut trials: Vec<_> = near.collect();
    if !arguments.list {
        let (name, tier) = (harness.fixture.name(), if full { "full" } else { "default" });
        eprintln!("{name}: {} of {} cases apply, {tier} tier", trials.len(), all.len());
        if !Need::Wire.met_by(&*harness.fixture) && harness.fixture.guarantees().scope == Scope::Network {
            eprintln!(
                "{name}: the fixture does not offer Need::Wire, so the backend never sees a broken connection"
            );
        }
    }
    let far = applicable.filter(|(group, case)| harness.runs_far(group, case));
    trials.extend(far.map(|(group, case)| harness.trial(group, case, ROUND_TRIP)));
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Returns `true` if the fixture selects the case's group and meets all of the case's needs.
fn applies(group: &str, case: &Case, fixture: &dyn Fixture, full: bool) -> bool {
    let wanted = full || fixture.groups().is_none_or(|groups| groups.contains(&group));
    wanted && case.needs.iter().all(|need| need.met_by(fixture) || full && *need == Need::FullTier)
}

/// Returns `true` if the case with this name, such as `laws::idempotent`, exists and runs with the fixture.
#[must_use]
pub fn runs_case(fixture: &dyn Fixture, name: &str) -> bool {
    cases::all().any(|(group, case)| {
        name == format!("{group}::{}", case.name) && applies(group, &case, fixture, false)
    })
}

fn list_law_mutants(fixture: &dyn Fixture) -> ExitCode {
    use std::io::Write;

    let mut output = io::stdout().lock();
    for mutant in mutants::LAW_MUTANTS {
        let case = cases::all().find(|(group, case)| mutant.case == format!("{group}::{}", case.name));
        let Some((group, case)) = case else {
            eprintln!("there is no case {} to catch {}", mutant.case, mutant.name);
            return ExitCode::FAILURE;
        };
        if applies(group, &case, fixture, false)
            && writeln!(output, "{}\t{}", mutant.name, mutant.case).is_err()
        {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

#[derive(Debug)]
struct Harness {
    fixture: Arc<dyn Fixture>,
    full: bool,
    /// Whether this process runs one case only.
    exact: bool,
    is_after_stall: bool,
    /// The server that is shared by all cases that cannot disturb each other.
    shared: Mutex<Option<Arc<dyn Server>>>,
    first_failure: Once,
}

impl Harness {
    /// Returns `true` if the case runs a second time with added latency. Cases about server faults and secondary
    /// configurations of a server are not repeated, because the latency would reveal nothing new.
    fn runs_far(&self, group: &str, case: &Case) -> bool {
        let has_link = Need::Wire.met_by(&*self.fixture) && self.fixture.groups().is_none();
        let is_chosen = FAR.contains(&group) || self.full && FAR_IN_FULL.contains(&group);
        has_link && is_chosen && !case.needs.iter().any(|need| need.disturbs_others())
    }

    fn trial(self: &Arc<Self>, group: &str, case: &Case, round_trip: Duration) -> Trial {
        let (harness, case) = (self.clone(), *case);
        let distance = if round_trip.is_zero() { "" } else { "at_20_ms::" };
        let (name, law) = (format!("{distance}{group}::{}", case.name), cases::law_of(group, &case));
        Trial::ignorable_test(name.clone(), move || {
            harness.complete(&name, &case, law, round_trip).inspect_err(|failed| {
                // The test runner gives its reasons only at the end, which takes minutes if no client can connect.
                if !harness.exact {
                    let reason = failed.message().unwrap_or_default();
                    harness
                        .first_failure
                        .call_once(|| eprintln!("\nThe first failure is {name}:\n{reason}\n"));
                }
            })
        })
    }

    fn complete(
        &self,
        name: &str,
        case: &Case,
        law: Law,
        round_trip: Duration,
    ) -> Result<Completion, Failed> {
        // Give a case with its own server its own process too. Its load could otherwise delay the proxy and renewal
        // threads, which all cases in a process share.
        let is_apart = case.needs.iter().any(|need| matches!(need, Need::OwnProcess | Need::OwnServer));
        if is_apart && !self.exact {
            return self.play_in_child(name);
        }
        match self.play(case, round_trip)? {
            Verdict::Passed => Ok(Completion::Completed),
            Verdict::Untested(reason) => Ok(Completion::ignored_with(reason)),
            Verdict::Stalled(reason) if self.is_after_stall => Err(format!("stalled again: {reason}").into()),
            Verdict::Stalled(reason) => Ok(Completion::ignored_with(format!("stalled: {reason}"))),
            Verdict::Failed(failure) => Err(explain(law, &failure).into()),
        }
    }

    fn play_in_child(&self, name: &str) -> Result<Completion, Failed> {
        let mut child = Command::new(env::current_exe()?);
        let output = child.args(["--exact", name]).args(self.full.then_some("--full")).output()?;
        if output.status.success() {
            let text = String::from_utf8_lossy(&output.stdout);
            let reason = text
                .lines()
                .find_map(|line| line.split_once("... ignored"))
                .map(|(_, reason)| reason.trim_matches([' ', ',', '(', ')']));
            return Ok(reason.map_or(Completion::Completed, Completion::ignored_with));
        }
        Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
    }

    fn play(&self, case: &Case, round_trip: Duration) -> io::Result<Verdict> {
        let alone = case.needs.iter().any(|need: &Need| need.disturbs_others());
        let server = if alone { self.fixture.serve()?.into() } else { self.shared_server()? };
        let history = Arc::new(History::default());
        let test = Test::new(self.fixture.clone(), server, case.name, self.full, history);
        let test = if self.is_after_stall { test.with_longer_leases() } else { test };
        Ok(play(case, test.at_distance(round_trip), &CancellationToken::new()))
    }

    fn shared_server(&self) -> io::Result<Arc<dyn Server>> {
        let mut shared = self.shared.lock();
        if let Some(server) = &*shared {
            return Ok(server.clone());
        }
        let server: Arc<dyn Server> = self.fixture.serve()?.into();
        *shared = Some(server.clone());
        Ok(server)
    }
}
