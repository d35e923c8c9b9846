//! The `polylock` binaries of earlier releases and of this version.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

/// Defines a module with the name of the function `$check`, whose tests call that function with each release from 0.1.2
/// on, and with the older releases that you name.
macro_rules! test_each_release {
    ($check:ident $(, $older:ident)*) => {
        test_each_release!($check: $($older)* v0_1_2 v0_1_3 v0_1_4 v0_1_5 v0_1_6 v0_1_7 v0_1_8 v0_1_9);
    };
    ($check:ident: $($release:ident)*) => {
        mod $check {
            $(
                #[test]
                #[ignore = "slow: run `cargo xtask test --full`"]
                fn $release() {
                    super::$check($crate::version::Version::Release(stringify!($release)));
                }
            )*
        }
    };
}
pub(crate) use test_each_release;

// These releases have tests of their own, or lack features that the others have.
pub(crate) const V0_1_0: Version = Version::Release("v0_1_0");
pub(crate) const V0_1_1: Version = Version::Release("v0_1_1");
pub(crate) const V0_1_2: Version = Version::Release("v0_1_2");
pub(crate) const V0_1_4: Version = Version::Release("v0_1_4");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    /// The release with this name, such as `v0_1_2`.
    Release(&'static str),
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
        let Self::Release(name) = self else { return env!("CARGO_BIN_EXE_polylock").into() };
        let remedy = "`cargo xtask test --full` builds the commands of the releases";
        let releases = env::var_os("POLYLOCK_RELEASES");
        let releases = releases.unwrap_or_else(|| panic!("POLYLOCK_RELEASES is not set; {remedy}"));
        let program = Path::new(&releases).join(name[1..].replace('_', ".")).join("polylock");
        assert!(program.is_file(), "{} is missing; {remedy}", program.display());
        program
    }
}
