//! Runs the login plugin of a kubeconfig. `kube` is not used for this, because it would give the plugin the program's
//! standard input, and could not kill a plugin that hangs.

use std::{
    io::{self, IsTerminal, Read},
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use kube::config::{ExecConfig, ExecInteractiveMode};
use lock_core::{Error, ErrorKind, Result};
use serde::Deserialize;
use serde_json::json;

use super::{
    credential::{Credential, Identity, bearer},
    files,
};

/// How often to check whether a plugin has exited, once it has closed its output.
const POLL: Duration = Duration::from_millis(2);

#[derive(Deserialize)]
struct Output {
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

/// Returns `true` if the plugin may prompt the user on the terminal.
pub(super) fn may_ask(plugin: &ExecConfig) -> bool {
    plugin.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal()
}

/// Runs the plugin and blocks until it exits, or kills it after `timeout`. Without a timeout, the plugin is interactive
/// and inherits the standard input. An optional plugin that is not installed yields an empty credential.
///
/// Errors never contain the plugin's arguments, environment or output, which may be secret.
pub(super) fn run(plugin: &ExecConfig, timeout: Option<Duration>, is_optional: bool) -> Result<Credential> {
    let mut child = match command(plugin, timeout.is_none())?.spawn() {
        Ok(child) => child,
        Err(error) if is_optional && error.kind() == io::ErrorKind::NotFound => {
            return Ok(Credential::default());
        }
        Err(error) => {
            let hint =
                plugin.install_hint.as_ref().map(|hint| format!("; {}", hint.trim())).unwrap_or_default();
            return Err(failure(&format!("cannot be started: {error}{hint}")));
        }
    };
    let ended = wait(&mut child, timeout.and_then(|timeout| Instant::now().checked_add(timeout)));
    if ended.is_err() && child.kill().is_ok() {
        let _ = child.wait();
    }
    match (ended, timeout) {
        (Ok((status, output)), _) if status.success() => parse(&output),
        (Ok((status, _)), _) => Err(failure(&format!("has ended with {status}"))),
        (Err(error), Some(timeout)) if error.kind() == io::ErrorKind::TimedOut => Err(Error::new(
            ErrorKind::Timeout,
            format!("the kubeconfig's login plugin has not ended within {timeout:?}; see `connect_timeout`"),
        )),
        (Err(error), _) => Err(failure(&format!("has failed: {error}"))),
    }
}

fn command(plugin: &ExecConfig, is_interactive: bool) -> Result<Command> {
    let mut command = Command::new(plugin.command.as_ref().ok_or_else(|| failure("has no `command`"))?);
    let variables = plugin.env.iter().flatten().filter_map(|entry| entry.get("name").zip(entry.get("value")));
    command.args(plugin.args.iter().flatten()).envs(variables);
    for name in plugin.drop_env.iter().flatten() {
        command.env_remove(name);
    }
    let mut spec = json!({ "interactive": is_interactive });
    if plugin.provide_cluster_info {
        spec["cluster"] = json!(plugin.cluster);
    }
    let info = json!({ "apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec });
    command.env("KUBERNETES_EXEC_INFO", info.to_string()).stdout(Stdio::piped());
    command.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() });
    Ok(command)
}

fn wait(child: &mut Child, deadline: Option<Instant>) -> io::Result<(ExitStatus, Vec<u8>)> {
    let left =
        || deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()));
    let (pipe, (sender, read)) = (child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?, mpsc::channel());
    // Read the output on a thread that is never joined, because a child of the plugin may keep the pipe open.
    thread::Builder::new().spawn(move || {
        let mut output = Vec::new();
        let _ = sender.send(pipe.take(files::MAX_BYTES).read_to_end(&mut output).map(|_| output));
    })?;
    let output = read.recv_timeout(left()).map_err(|error| match error {
        RecvTimeoutError::Timeout => io::ErrorKind::TimedOut,
        RecvTimeoutError::Disconnected => io::ErrorKind::BrokenPipe,
    })??;
    loop {
        match child.try_wait()? {
            Some(status) => return Ok((status, output)),
            None if left().is_zero() => return Err(io::ErrorKind::TimedOut.into()),
            None => thread::sleep(POLL),
        }
    }
}

fn parse(output: &[u8]) -> Result<Credential> {
    // Parse the output as YAML, because client-go accepts YAML as well as JSON.
    let Output { status } = serde_saphyr::from_slice(output)
        .map_err(|_| failure("has printed no ExecCredential with a status"))?;
    let given = |field: Option<String>| field.filter(|text| !text.trim().is_empty());
    let token =
        given(status.token).map(|token| bearer(&token, "the token of the login plugin")).transpose()?;
    let identity = match (given(status.client_certificate_data), given(status.client_key_data)) {
        (Some(chain), Some(key)) => Some(Identity { chain: chain.into(), key: key.into() }),
        (None, None) if token.is_some() => None,
        _ => return Err(failure("has printed neither a token nor a certificate with its key")),
    };
    let expires = given(status.expiration_timestamp).map(|time| time.parse::<Timestamp>()).transpose();
    let expires = expires.map_err(|_| failure("has printed an invalid `expirationTimestamp`"))?;
    Ok(Credential { token, identity, expires })
}

fn failure(what: &str) -> Error {
    let text = format!("could not log in to Kubernetes: the kubeconfig's login plugin {what}");
    Error::new(ErrorKind::Denied, text)
}
