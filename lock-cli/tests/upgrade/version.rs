//! The `polylock` binaries of the last release and of this version.

use std::{
    env,
    path::PathBuf,
    process::{Command, Stdio},
};

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Last,
    Current,
}

impl Version {
    /// Returns a `polylock` command that ignores the configuration in the caller's environment.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(self.program());
        command.env_remove("POLYLOCK_URL").env_remove("POLYLOCK_URL_FILE").stdin(Stdio::null());
        command
    }

    /// Runs a command that prints JSON, and returns its lines.
    pub(crate) fn json(self, url: &str, words: &[&str]) -> Vec<Value> {
        let output = self.command().args(words).args(["--json", "--url", url]).output().unwrap();
        assert!(output.status.success(), "{self:?} {words:?}: {output:?}");
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
    }

    fn program(self) -> PathBuf {
        match self {
            Self::Last => {
                env::var_os("POLYLOCK_LAST_RELEASE").expect("run `cargo xtask test --full=upgrades`").into()
            }
            Self::Current => env!("CARGO_BIN_EXE_polylock").into(),
        }
    }
}
