//! `cargo xtask soak`: random work under random faults, on each backend in turn.

use std::{
    collections::VecDeque,
    fs::OpenOptions,
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
};

use crate::{
    servers,
    step::{Result, cargo, shown},
    workspace,
};

/// What to run.
pub(crate) struct Soak {
    /// The backends to run. If empty, all backends run, but no server groups.
    pub(crate) backends: Vec<String>,
    pub(crate) length: String,
    pub(crate) seed: Option<u64>,
    /// How many backends at once.
    pub(crate) jobs: usize,
    /// Whether each gets a line in docs/record.md.
    pub(crate) recorded: bool,
}

/// A conformance program.
struct Program {
    backend: String,
    package: String,
    path: PathBuf,
    /// The environment variable that makes the program run the suite.
    variable: Option<&'static str>,
}

/// Several servers of one backend. Their soak runs only if it is named.
struct ServerGroup {
    name: &'static str,
    package: &'static str,
    test: &'static str,
    /// As in [`Program`].
    variable: &'static str,
}

const SERVER_GROUPS: [ServerGroup; 4] = [
    redis("redis-sentinel", "sentinel"),
    redis("redis-cluster", "cluster"),
    redis("redis-quorum", "quorum"),
    ServerGroup {
        name: "zookeeper-ensemble",
        package: "lock-zookeeper",
        test: "ensemble",
        variable: "POLYLOCK_ZOOKEEPER_ENSEMBLE",
    },
];

const fn redis(name: &'static str, test: &'static str) -> ServerGroup {
    ServerGroup { name, package: "lock-redis", test, variable: "POLYLOCK_REDIS_SUITE" }
}

impl Soak {
    pub(crate) fn run(&self) -> Result {
        self.run_on(&servers::install()?)
    }

    /// Like [`run`](Self::run), with the variables that say where servers are.
    pub(crate) fn run_on(&self, places: &[(&'static str, PathBuf)]) -> Result {
        let mut programs: VecDeque<Program> = build()?.into();
        let known: Vec<_> = programs.iter().map(|program| program.backend.clone()).collect();
        if let Some(unknown) = self.backends.iter().find(|backend| !known.contains(backend)) {
            return Err(format!("there is no backend {unknown:?}; there are {}", known.join(", ")).into());
        }
        programs.retain(|program| match &self.backends[..] {
            [] => program.variable.is_none(),
            named => named.contains(&program.backend),
        });
        eprintln!("\n=== soak of {} each", self.length);
        let (waiting, failed) = (Mutex::new(programs), Mutex::new(Vec::new()));
        thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| {
                    loop {
                        let Some(program) = lock(&waiting).pop_front() else { return };
                        if let Err(error) = self.run_one(&program, places) {
                            lock(&failed).push(format!("{}: {error}", program.backend));
                        }
                    }
                });
            }
        });
        let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
        if failed.is_empty() { Ok(()) } else { Err(failed.join("\n").into()) }
    }

    fn run_one(&self, program: &Program, places: &[(&'static str, PathBuf)]) -> Result {
        let mut command = Command::new(&program.path);
        command.args(["--soak", &self.length]).envs(places.iter().cloned());
        if let Some(variable) = program.variable {
            command.env(variable, "1");
        }
        if let Some(seed) = self.seed {
            command.args(["--seed", &seed.to_string()]);
        }
        command.current_dir(workspace::root().join(&program.package)).stdout(Stdio::piped());
        let output =
            command.spawn()?.wait_with_output().map_err(|error| format!("{}: {error}", shown(&command)))?;
        let summary = String::from_utf8(output.stdout)?;
        if self.recorded && !summary.is_empty() {
            record(summary.trim())?;
        }
        if output.status.success() {
            Ok(())
        } else {
            Err(format!("the soak found a mistake ({})", output.status).into())
        }
    }
}

/// Builds all of them as the tests do, so that nothing is built twice.
fn build() -> Result<Vec<Program>> {
    let mut build =
        cargo("test --workspace --all-features --no-run --message-format=json --test conformance");
    build.args(SERVER_GROUPS.iter().flat_map(|group| ["--test", group.test]));
    build.stderr(Stdio::inherit());
    let output = build.output()?;
    if !output.status.success() {
        return Err(format!("{} failed", shown(&build)).into());
    }
    let mut programs: Vec<_> = String::from_utf8(output.stdout)?.lines().filter_map(program).collect();
    programs.sort_by(|one, other| one.backend.cmp(&other.backend));
    Ok(programs)
}

/// Reads a line of cargo's JSON. Returns `None` if it names no conformance program.
fn program(line: &str) -> Option<Program> {
    let value = |key: &str| line.split(&format!("\"{key}\":\"")).nth(1)?.split('"').next();
    let (manifest, path) = (value("manifest_path")?, value("executable")?);
    let package = manifest.strip_suffix("/Cargo.toml")?.rsplit('/').next()?;
    let is_test = |test: &str| line.contains(&format!("\"name\":\"{test}\""));
    let (backend, variable) = if is_test("conformance") {
        (if package == "lock-core" { "memory" } else { package.strip_prefix("lock-")? }, None)
    } else {
        let group = SERVER_GROUPS.iter().find(|group| group.package == package && is_test(group.test))?;
        (group.name, Some(group.variable))
    };
    Some(Program { backend: backend.into(), package: package.into(), path: path.into(), variable })
}

/// Appends a line to the record of soaks.
fn record(summary: &str) -> Result {
    let mut git = Command::new("git");
    git.args(["show", "--no-patch", "--format=%h"]).current_dir(workspace::root());
    let commit = String::from_utf8(git.output()?.stdout)?;
    let date = String::from_utf8(Command::new("date").args(["-u", "+%F %H:%M"]).output()?.stdout)?;
    let page = workspace::root().join("docs/record.md");
    let mut page =
        OpenOptions::new().append(true).open(&page).map_err(|e| format!("{}: {e}", page.display()))?;
    Ok(writeln!(page, "| {} | {} | {summary} |", date.trim(), commit.trim())?)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn cargo_tells_where_the_programs_are() {
        let line = r#"{"reason":"compiler-artifact","manifest_path":"/a/lock-core/Cargo.toml","target":{"name":"conformance"},"executable":"/a/target/debug/deps/conformance-1"}"#;
        let found = program(line).unwrap();
        assert_eq!((&*found.backend, &*found.package), ("memory", "lock-core"));
        assert_eq!(found.path, PathBuf::from("/a/target/debug/deps/conformance-1"));
        let cluster = line.replace("lock-core", "lock-redis").replace("\"conformance\"", "\"cluster\"");
        assert_eq!(program(&cluster).unwrap().backend, "redis-cluster");
        // etcd has a test with the same name, which is not listed.
        assert!(program(&cluster.replace("lock-redis", "lock-etcd")).is_none());
        assert!(program(&line.replace("\"/a/target/debug/deps/conformance-1\"", "null")).is_none());
        assert!(program(r#"{"reason":"build-finished","success":true}"#).is_none());
    }

    #[test]
    fn the_record_is_a_table_to_append_to() {
        let page = fs::read_to_string(workspace::root().join("docs/record.md")).unwrap();
        let lines: Vec<_> = page.lines().skip_while(|line| !line.starts_with('|')).collect();
        assert!(page.ends_with('\n') && lines.len() >= 2);
        for line in lines {
            assert_eq!(line.matches(" | ").count(), 6, "{line}");
        }
    }
}
