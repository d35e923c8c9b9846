//! Tests with `#[ignore = "REASON"]`. The reason decides whether they run.
//!
//! A test cannot skip itself once it runs. So a test that is slow or needs a server is ignored, which keeps it out of
//! `cargo test`, and always runs here. A test that needs privileges is ignored too, and runs if this machine grants them.

use std::{collections::HashMap, env, process::Command};

use crate::{
    programs::Program,
    step::{Result, stdout_of, succeeds},
};

/// If this variable is set, tests that need privileges run in any case, and fail without them.
const SKIP_NOTHING: &str = "POLYLOCK_SKIP_NOTHING";

/// The start of the ignore reason of a function that other tests run as a child process.
const NOT_A_TEST: &str = "not a test";

/// The advice in the reason of a test that is slow, or that needs a program which xtask installs.
const USE_XTASK: &str = ": run `cargo xtask test";

/// The reasons that name a privilege, each with a script that succeeds if this user has it.
const NEEDS: &[(&str, &str)] = &[
    ("needs root", "test $(id -u) = 0"),
    ("needs namespaces", "unshare --map-root-user --pid --fork --mount mount -t tmpfs none /run"),
    (
        "needs root and namespaces",
        "unshare --mount mount -t tmpfs none /run \
         && setpriv --reuid=65534 --regid=65534 --clear-groups unshare --map-root-user true",
    ),
];

/// The ignored tests of a program, with their reasons.
pub(super) struct Ignored(HashMap<String, String>);

impl Ignored {
    /// Reads the reasons why these tests are ignored. libtest prints the reasons only when it is asked to run the
    /// tests, which it then skips.
    pub(super) fn read(program: &Program, names: &[String]) -> Result<Self> {
        if names.is_empty() {
            return Ok(Self(HashMap::new()));
        }
        let output = stdout_of(program.command().arg("--exact").args(names))?;
        // Reject unknown reasons, so that a typing mistake cannot keep a test from ever running.
        if let Some((name, reason)) = skipped(&output).find(|(_, reason)| !is_known(reason)) {
            return Err(
                format!("{name} is ignored for an unknown reason, {reason:?}; see CONTRIBUTING.md").into()
            );
        }
        Ok(Self(skipped(&output).map(|(name, reason)| (name.into(), reason.into())).collect()))
    }

    pub(super) fn is_test(&self, name: &str) -> bool {
        self.0.get(name).is_none_or(|reason| !reason.starts_with(NOT_A_TEST))
    }

    /// Returns `true` if `names` includes ignored tests, and this machine can run every one of those ignored tests.
    pub(super) fn can_run(&self, names: &[String]) -> bool {
        let mut reasons = names.iter().filter_map(|name| self.0.get(name)).peekable();
        reasons.peek().is_some() && reasons.all(|reason| is_granted(reason))
    }
}

/// Returns the tests that libtest's output reports as ignored, with their reasons.
pub(super) fn skipped(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let tests = output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... ignored"));
    tests.map(|(name, reason)| (name.trim_end(), reason.trim_matches([',', ' ', '(', ')'])))
}

fn is_known(reason: &str) -> bool {
    reason.contains(USE_XTASK)
        || reason.starts_with(NOT_A_TEST)
        || reason == "needs Linux"
        || NEEDS.iter().any(|(need, _)| *need == reason)
}

fn is_granted(reason: &str) -> bool {
    reason.contains(USE_XTASK)
        || NEEDS.iter().filter(|(need, _)| *need == reason).any(|(_, script)| {
            env::var_os(SKIP_NOTHING).is_some() || succeeds(Command::new("sh").args(["-c", script]))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_an_ignored_test_decides_whether_it_runs() {
        let output = "running 4 tests\ntest plain ... ok\ntest child ... ignored, not a test, but a process\n\
                      test a::root ... ignored, needs root\ntest other ... ignored\n";
        let reasons: Vec<_> = skipped(output).collect();
        assert_eq!(
            reasons,
            [("child", "not a test, but a process"), ("a::root", "needs root"), ("other", "")]
        );
        let ignored =
            Ignored(reasons.into_iter().map(|(name, reason)| (name.into(), reason.into())).collect());
        assert_eq!(["plain", "child", "a::root"].map(|name| ignored.is_test(name)), [true, false, true]);

        let can_run =
            |names: &[&str]| ignored.can_run(&names.iter().map(|&name| name.into()).collect::<Vec<_>>());
        let is_root = stdout_of(Command::new("id").arg("-u")).unwrap() == "0\n";
        assert_eq!(can_run(&["plain", "a::root"]), is_root || env::var_os(SKIP_NOTHING).is_some());
        assert!(!can_run(&["plain"]) && !can_run(&["a::root", "other"]));
    }

    #[test]
    fn a_test_that_only_cargo_leaves_out_always_runs() {
        assert!(is_granted("needs a server: run `cargo xtask test`"));
        assert!(is_granted("slow: run `cargo xtask test --full`"));
        assert!(!is_granted("needs Linux"));
        assert!(is_known("needs root") && !is_known("needs a server") && !is_known(""));
    }
}
