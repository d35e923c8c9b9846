//! How COMMAND is started: its arguments, its environment, its input and its output.

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use tokio::{io::AsyncWriteExt, net::unix::pipe};

use super::{account::Account, environment::Environment, file_limit, other_user, relay::Relay, shim};
use crate::output::log;

/// COMMAND, and the conditions under which it runs.
#[derive(Debug)]
pub(crate) struct Process {
    /// The program and its arguments.
    pub(crate) command: Vec<OsString>,
    /// The variables that COMMAND gets in addition to the environment of polylock.
    pub(crate) variables: Environment,
    /// The working directory, or `None` to inherit it.
    pub(crate) directory: Option<PathBuf>,
    /// The user to run as, if different from polylock's user. Another user inherits only a few variables.
    pub(crate) user: Option<Account>,
    pub(crate) streams: Streams,
    /// How long COMMAND may run. Both `None` and zero mean no limit.
    pub(crate) timeout: Option<Duration>,
    /// How long COMMAND may continue after TERM. If this is `None`, TERM is forwarded to COMMAND.
    pub(crate) drain: Option<Duration>,
}

/// The input and output of COMMAND.
#[derive(Debug)]
pub(crate) enum Streams {
    /// COMMAND runs alone, and uses the streams and the terminal of polylock.
    Inherited,
    /// COMMAND runs alongside other commands. It reads `input`, and each line of its output begins with `name` unless
    /// `is_raw`.
    Piped { input: Option<Vec<u8>>, name: String, is_raw: bool },
}

impl Process {
    /// Opens the standard input of COMMAND. Returns `None` if it is inherited.
    pub(crate) fn open_input(&self) -> io::Result<Option<OwnedFd>> {
        let Streams::Piped { input, .. } = &self.streams else { return Ok(None) };
        let Some(input) = input.clone() else { return Ok(Some(File::open("/dev/null")?.into())) };
        let (reader, writer) = io::pipe()?;
        let mut writer = pipe::Sender::from_owned_fd(writer.into())?;
        // Write in a separate task and ignore errors, because COMMAND may never read its input.
        tokio::spawn(async move { drop(writer.write_all(&input).await) });
        Ok(Some(reader.into()))
    }

    /// Sets the user, directory, output and environment of `command`. `of_run` contains additional variables for this
    /// run.
    pub(crate) fn prepare(
        &self,
        command: &mut Command,
        of_run: &[(&str, String)],
        relay: &Relay,
    ) -> io::Result<()> {
        // An error from `spawn` would seem to be about COMMAND.
        let own = Path::new(command.get_program());
        if own.is_absolute() && !own.exists() {
            let text = format!("polylock needs {} to start its supervisor, but it is missing", own.display());
            return Err(io::Error::other(text));
        }
        command.envs(self.variables.iter()).envs(of_run.iter().cloned());
        if let Some(account) = &self.user {
            other_user::request(
                command,
                account,
                self.directory.as_deref().unwrap_or_else(|| Path::new("/")),
            );
        } else if let Some(directory) = &self.directory {
            // Check the directory first, because an error from `spawn` would not say whether the directory or the
            // program is at fault.
            let entered = directory.join(".").metadata();
            entered.map_err(|error| {
                io::Error::other(format!("cannot enter {}: {error}", directory.display()))
            })?;
            command.current_dir(directory);
        }
        file_limit::pass_on(command);
        if log::is_json() && !matches!(self.streams, Streams::Piped { is_raw: false, .. }) {
            command.env(shim::LOGS_JSON, "1");
        }
        if let Streams::Piped { name, is_raw, .. } = &self.streams {
            let (stdout, stderr) = relay.open(name, *is_raw)?;
            command.stdout(stdout).stderr(stderr);
        }
        Ok(())
    }
}
