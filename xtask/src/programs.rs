//! Builds the test programs, all with one set of features, so that no dependency is compiled twice.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{
    backends,
    step::{Result, cargo, isolated, shown, stdout_of},
};

/// The variable that chooses among the servers of a conformance program.
pub(crate) const SERVER: &str = "POLYLOCK_SERVER";

/// A test program or an example.
#[derive(Debug)]
pub(crate) struct Program {
    /// The folder of the program's package.
    pub(crate) folder: PathBuf,
    /// The name of the Cargo target, or `lib` or `bin` for unit tests.
    pub(crate) target: String,
    pub(crate) is_example: bool,
    pub(crate) path: PathBuf,
}

/// A kind of server on which a conformance program can run.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) only_in_full: bool,
}

pub(crate) fn build() -> Result<Vec<Program>> {
    // Build twice, because only `--test *` builds the programs with `test = false`, and Cargo ignores that flag if it
    // is combined with `--tests`.
    let mut programs = built_by(&mut cargo("test --workspace --all-features"))?;
    programs.extend(built_by(&mut cargo("test --workspace --all-features --test *"))?);
    programs.sort_by(|one, other| {
        (&one.folder, &one.target, &one.path).cmp(&(&other.folder, &other.target, &other.path))
    });
    programs.dedup_by(|one, other| one.path == other.path);
    for backend in backends::names() {
        if !programs.iter().any(|program| program.is_conformance() && program.backend() == Some(backend)) {
            return Err(format!("Cargo has not built the conformance suite for {backend}").into());
        }
    }
    Ok(programs)
}

/// Builds the tests of `file:` and of the command into this folder, using the portable code that normally runs on
/// macOS.
pub(crate) fn build_portable(folder: &Path) -> Result<Vec<Program>> {
    let mut build = cargo("test -p lock-file -p polylock-cli --no-default-features --features");
    build.arg("polylock-cli/file,polylock-cli/memory,polylock-cli/redis");
    built_by(build.env("RUSTFLAGS", "--cfg polylock_portable -D warnings").env("CARGO_TARGET_DIR", folder))
}

fn built_by(build: &mut Command) -> Result<Vec<Program>> {
    build.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let output = build.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{} failed", shown(build)).into());
    }
    Ok(String::from_utf8(output.stdout)?.lines().filter_map(Program::parse).collect())
}

impl Program {
    /// Returns a command that runs the program as Cargo would.
    pub(crate) fn command(&self) -> Command {
        let mut command = isolated(&Command::new(&self.path));
        command.current_dir(&self.folder).stdin(Stdio::null());
        command
    }

    /// Returns the name of the package's folder.
    pub(crate) fn package(&self) -> &str {
        let is_root = self.folder.join("xtask").is_dir();
        self.folder.file_name().and_then(|name| name.to_str()).filter(|_| !is_root).unwrap_or("polylock")
    }

    /// Returns the backend whose crate the program tests.
    pub(crate) fn backend(&self) -> Option<&'static str> {
        let name =
            self.package().strip_prefix("lock-").map(|name| if name == "core" { "memory" } else { name });
        backends::names().find(|backend| Some(*backend) == name)
    }

    pub(crate) fn is_conformance(&self) -> bool {
        self.target == "conformance"
    }

    /// Returns `false` for the suite of the benchmark's example backend, which needs no soak and no full tier.
    pub(crate) fn is_suite_of_the_product(&self) -> bool {
        self.is_conformance() && self.package() != "bench"
    }

    /// Asks a conformance program for its servers. The default server comes first.
    pub(crate) fn servers(&self) -> Result<Vec<Server>> {
        let lines = stdout_of(self.command().arg("--list-servers"))?;
        let server = |line: &str| Server {
            name: line.trim_end_matches("\tfull").into(),
            only_in_full: line.ends_with("\tfull"),
        };
        Ok(lines.lines().map(server).collect())
    }

    /// Reads a line of cargo's JSON. Returns `None` if it names no test program and no example.
    fn parse(line: &str) -> Option<Self> {
        let artifact: Value = serde_json::from_str(line).ok()?;
        let kind = artifact["target"]["kind"][0].as_str()?;
        let is_example = kind == "example";
        let target = match kind {
            "test" | "example" => artifact["target"]["name"].as_str()?,
            _ if artifact["profile"]["test"] != true => return None,
            "bin" => "bin",
            _ => "lib",
        };
        let folder = artifact["manifest_path"].as_str()?.strip_suffix("/Cargo.toml")?.into();
        Some(Self {
            folder,
            target: target.into(),
            is_example,
            path: artifact["executable"].as_str()?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_paths_of_programs_from_cargo() {
        let line = r#"{"manifest_path":"/a/lock-core/Cargo.toml","target":{"kind":["test"],"name":"conformance"},"profile":{"test":true},"executable":"/a/conformance-1"}"#;
        let found = Program::parse(line).unwrap();
        assert_eq!((found.backend(), found.package()), (Some("memory"), "lock-core"));
        assert!(found.is_conformance() && found.path == *"/a/conformance-1");
        let command = line.replace("lock-core", "lock-cli").replace(r#"["test"]"#, r#"["bin"]"#);
        assert_eq!(Program::parse(&command).unwrap().backend(), None);
        assert!(Program::parse(&command.replace("true", "false")).is_none(), "the command itself is no test");
        assert!(Program::parse(&line.replace("\"/a/conformance-1\"", "null")).is_none());
        assert!(Program::parse(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
