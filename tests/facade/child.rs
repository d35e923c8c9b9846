//! Lets a test start itself again, as one of several processes of an application.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

const URL: &str = "POLYLOCK_TEST_URL";
const FOLDER: &str = "POLYLOCK_TEST_FOLDER";

/// Runs the named test in a child process, which gets the URL and the folder from [`task`].
pub(crate) fn start(test: &str, url: &str, folder: &Path) -> Child {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--include-ignored", "--exact", test, "--nocapture"]).env(URL, url).env(FOLDER, folder);
    command.stdout(Stdio::null()).spawn().unwrap()
}

/// Returns the URL and the folder if [`start`] has started this process.
pub(crate) fn task() -> Option<(String, PathBuf)> {
    Some((env::var(URL).ok()?, env::var_os(FOLDER)?.into()))
}
