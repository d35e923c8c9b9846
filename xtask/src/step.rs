//! Runs and times commands one by one, and stops at the first failure.

use std::{error::Error, process::Command, time::Instant};

/// The root folder of the workspace, in which cargo runs.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// Returns a command that runs `cargo` with these arguments in the workspace's root.
pub(crate) fn cargo(arguments: &str) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments.split_whitespace()).current_dir(ROOT);
    without_package_variables(command)
}

/// Turns off incremental state and debug information for a build outside this workspace, as `Cargo.toml` does inside it.
pub(crate) fn lean(mut cargo: Command) -> Command {
    let settings = [("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")];
    cargo.envs(settings.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
    cargo
}

/// Removes the environment variables that `cargo run` has set for xtask. The build script of ring watches them, so
/// every switch between `cargo xtask` and plain `cargo` would otherwise rebuild all crates that use TLS.
pub(crate) fn without_package_variables(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Wraps a command in a program such as `nice`, keeping the command's environment and working directory.
pub(crate) fn wrapped(program: &str, options: &[&str], command: &Command) -> Command {
    let mut wrapper = Command::new(program);
    wrapper.args(options).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
    if let Some(folder) = command.get_current_dir() {
        wrapper.current_dir(folder);
    }
    wrapper
}

/// Wraps a test program in the script that Cargo also uses to keep the developer's settings away from tests.
pub(crate) fn isolated(test: &Command) -> Command {
    wrapped(&format!("{ROOT}/.cargo/isolate"), &[], test)
}

/// Runs a step without capturing its output.
pub(crate) fn run(title: &str, command: &mut Command) -> Result {
    run_as(title, &shown(command), command)
}

/// Runs a step, and prints `shown` instead of the full command.
pub(crate) fn run_as(title: &str, shown: &str, command: &mut Command) -> Result {
    eprintln!("\n=== {title}\n    {shown}");
    let start = Instant::now();
    let status = command.status().map_err(|e| format!("{shown}: {e}"))?;
    let seconds = start.elapsed().as_secs_f32();
    if status.success() {
        eprintln!("=== {title}: ok, {seconds:.1} s");
        Ok(())
    } else {
        Err(format!("{title} failed after {seconds:.1} s ({status}). To rerun it:\n    {shown}").into())
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|e| format!("{}: {e}", shown(command)))?;
    if !output.status.success() {
        return Err(format!("{} failed:\n{}", shown(command), String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns `true` if the command starts and exits successfully.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// Formats the command as you would type it in a shell.
pub(crate) fn shown(command: &Command) -> String {
    let variables = command.get_envs().filter(|(key, _)| *key != "PATH").filter_map(|(key, value)| {
        Some(format!("{}={}", key.to_string_lossy(), quoted(&value?.to_string_lossy())))
    });
    let program = command.get_program().to_string_lossy();
    let program = if program.ends_with("/cargo") { "cargo".into() } else { quoted(&program) };
    let arguments = command.get_args().map(|argument| quoted(&argument.to_string_lossy()));
    variables.chain([program]).chain(arguments).collect::<Vec<_>>().join(" ")
}

fn quoted(text: &str) -> String {
    // Quoting fails only for a NUL, which no command line can contain.
    shlex::try_quote(text).unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn an_isolated_test_inherits_only_the_settings_of_the_tests() {
        let folder = std::env::temp_dir().join(format!("polylock-isolated-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        std::os::unix::fs::symlink("/bin/sh", folder.join("sh")).unwrap();
        let mut test = Command::new(folder.join("sh"));
        test.args(["-c", "env; umask; sh -c 'kill -HUP $$'; echo signal $?"]).env("POLYLOCK_SERVER", "kept");
        let names =
            "POLYLOCK_URL POLYLOCK_URL_FILE PGHOST MYSQL_HOST AWS_PROFILE KUBECONFIG http_proxy HOME TMPDIR";
        test.envs(names.split(' ').map(|name| (name, "/of the developer")));
        let shell = ["-c", "umask 077; trap '' HUP; exec \"$@\"", "-"];
        let seen = stdout_of(&mut wrapped("sh", &shell, &isolated(&test))).unwrap();
        std::fs::remove_dir_all(folder).unwrap();
        assert_eq!(seen.lines().find(|line| line.ends_with("=/of the developer")), None);
        assert!(seen.contains("POLYLOCK_SERVER=kept") && seen.ends_with("0022\nsignal 129\n"));
    }

    #[test]
    fn a_failed_step_shows_the_command_to_repeat() {
        let mut command = Command::new("sh");
        command.args(["-c", "exit 3"]).env("RUSTDOCFLAGS", "-D warnings");
        let text = run("three", &mut command).unwrap_err().to_string();
        assert!(text.starts_with("three failed") && text.contains("exit status: 3"), "{text}");
        assert!(text.ends_with("RUSTDOCFLAGS='-D warnings' sh -c 'exit 3'"), "{text}");
        assert!(run("none", &mut Command::new("/nonexistent/program")).is_err());
    }
}
