//! PostgreSQL's programs, and the user that runs them.

use std::{
    env, io,
    os::unix::fs::chown,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::getuid;

use crate::process::guarded;

/// The ID of `nobody`, who runs the servers if the tests run as root. The servers refuse to run as root.
const NOBODY: u32 = 65534;

/// The folder of a server's programs, or `None` to use the system's installation.
pub(in crate::servers) type Programs = Option<PathBuf>;

/// Finds a program. Debian installs the server's programs in a folder per version, and PgBouncer outside an
/// ordinary user's PATH.
pub(super) fn program(programs: &Programs, name: &str) -> String {
    let path = env::var_os("PATH").unwrap_or_default();
    let versions = (14..30).rev().map(|version| format!("/usr/lib/postgresql/{version}/bin").into());
    let mut folders = programs
        .clone()
        .into_iter()
        .chain(versions)
        .chain(env::split_paths(&path))
        .chain(["/usr/sbin".into()]);
    let found = folders.find(|folder: &PathBuf| folder.join(name).is_file());
    found.map_or_else(|| name.into(), |folder| folder.join(name).display().to_string())
}

/// Returns a command that runs as the server's user, in a process group of its own, and does not outlive this process.
pub(in crate::servers) fn server(programs: &Programs, name: &str) -> Command {
    let program = program(programs, name);
    if !getuid().is_root() {
        return guarded(program);
    }
    let mut command = guarded("setpriv");
    // Changing the user clears the parent-death signal, so set it again. Start in `/`, because the new user may lack
    // access to the current directory.
    command.current_dir("/").args(drop_privileges()).arg("--pdeathsig=KILL").arg(program);
    command
}

/// Returns a command that runs as the server's user.
pub(in crate::servers) fn as_server(programs: &Programs, name: &str) -> Command {
    let program = program(programs, name);
    if !getuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.current_dir("/").args(drop_privileges()).arg(program);
    command
}

fn drop_privileges() -> [String; 3] {
    [format!("--reuid={NOBODY}"), format!("--regid={NOBODY}"), "--clear-groups".into()]
}

pub(in crate::servers) fn give_to_server(folder: &Path) -> io::Result<()> {
    if getuid().is_root() { chown(folder, Some(NOBODY), Some(NOBODY)) } else { Ok(()) }
}
