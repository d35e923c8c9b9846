//! The project's own tasks. CI runs `cargo xtask lint` and `cargo xtask test`.

mod backends;
mod bench;
mod book;
mod cycles;
mod dist;
mod docs;
mod lint;
mod mutants;
mod package;
mod programs;
mod report;
mod rustdoc;
mod servers;
mod setup;
mod simulate;
mod soak;
mod step;
mod test;
mod tools;
mod wheel;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::mutants::Judge;

/// The project's own tasks.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check the format, the imports, the mutants' patches and the book, and run clippy, rustdoc, ruff and mypy.
    Lint,
    /// Check only that there are no import cycles.
    Cycles,
    /// Install the servers that are missing, and run the tests.
    Test {
        /// Only the tests of these backends, or of python; without `--full`, kubernetes, s3 and mysql-8.4 run only if they are named
        #[arg(value_parser = backends::names().chain([backends::MYSQL_LTS, setup::PYTHON]).collect::<Vec<_>>())]
        backends: Vec<String>,
        /// Run everything else instead, or only these parts of it
        #[arg(long, value_name = "PARTS", num_args = 0.., require_equals = true, value_delimiter = ',')]
        full: Option<Vec<test::Part>>,
    },
    /// Install the servers that the tests start, and start none.
    Servers,
    /// Break the code on purpose, fault by fault, and check that the case named for each fault fails.
    Mutants {
        /// Run only the faults whose line in the table contains one of these texts.
        filters: Vec<String>,
        /// Run only a fourteenth of them: the part of this day, counted from any beginning. All patches must still apply
        #[arg(long)]
        day: Option<usize>,
        /// Check instead that a one-minute soak finds each fault that names a soak
        #[arg(long)]
        soak: bool,
        /// Check instead which faults of lock-core and lock-document the simulation alone finds
        #[arg(long, conflicts_with = "soak")]
        simulation: bool,
    },
    /// Measure every backend on servers of its own, beside the bare drivers and other libraries, and write
    /// docs/benchmarks.md.
    ///
    /// Nothing else should run on the machine; it takes about half an hour after the build.
    #[command(disable_help_flag = true)]
    Bench {
        /// The arguments of the benchmark, which `cargo xtask bench --help` lists
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run the engine and the recipes under random faults on simulated time. A seed replays a run.
    #[command(disable_help_flag = true)]
    Simulate {
        /// The arguments of the simulation, which `cargo xtask simulate --help` lists
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run random clients under random faults on real servers, and check every answer.
    ///
    /// Prints a summary for each backend.
    Soak {
        /// These backends only, or other servers of theirs,
        /// such as redis-cluster or zookeeper-ensemble
        backends: Vec<String>,
        /// How long to run each backend, such as 30m
        #[arg(long = "for", value_name = "DURATION", default_value = "5m")]
        length: String,
        /// Begin with the round of this seed
        #[arg(long)]
        seed: Option<u64>,
        /// How many backends to run at once
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
    /// Write the documents that are generated from the code.
    Docs,
    /// Build the manual as a searchable book in target/book/html, and check its links.
    Book,
    /// Build every package as its users will, and publish none.
    Package,
    /// Build `polylock`, which is static on Linux, and pack it with its manual and shell completions.
    Dist,
    /// Build the Python wheel, with the static `polylock` in it.
    Wheel {
        /// More arguments for `maturin build`, such as --zig --compatibility manylinux_2_28
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().task {
        Task::Lint => lint::lint(),
        Task::Cycles => cycles::check(workspace::root()),
        Task::Test { backends, full: None } => test::run(&backends),
        Task::Test { backends, full: Some(parts) }
            if backends.iter().any(|name| name == setup::PYTHON) && parts != [test::Part::Newest] =>
        {
            Err("with --full, you can name python only for --full=newest".into())
        }
        Task::Test { backends, .. } if backends.iter().any(|name| name == backends::MYSQL_LTS) => {
            Err("with --full, name mysql, which includes this server".into())
        }
        Task::Test { backends, full: Some(parts) } => test::run_full(&parts, &backends),
        Task::Servers => setup::install_all().map(drop),
        Task::Mutants { filters, day, soak, simulation } => {
            let judge = match (soak, simulation) {
                (true, _) => Judge::Soak,
                (_, true) => Judge::Simulation,
                _ => Judge::Case,
            };
            mutants::run(&filters, day, judge)
        }
        Task::Bench { arguments } => bench::run(&arguments),
        Task::Soak { backends, length, seed, jobs } => soak::Soak { backends, length, seed, jobs }.run(),
        Task::Simulate { arguments } => simulate::simulate(&arguments),
        Task::Docs => docs::write(),
        Task::Book => book::build(),
        Task::Package => package::package(),
        Task::Dist => dist::build(),
        Task::Wheel { arguments } => wheel::build(&arguments),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nxtask: {failure}");
            ExitCode::FAILURE
        }
    }
}
