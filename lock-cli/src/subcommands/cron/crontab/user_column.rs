//! Recognising the user column of a system crontab.
//!
//! The path of the file proves nothing, because images often keep an ordinary crontab in `/etc/cron.d`. Nor does the name
//! of an account, because `node`, `mail` and `backup` are also programs. A program that is missing when the file is read
//! may be installed later, or be a function of the shell, so that alone is never a reason to refuse the file.

use std::{env, path::Path};

use lock_core::__private::shell_quoted;

use super::{
    entries::Entry,
    programs::Programs,
    shell::{Script, first_word},
};
use crate::{process::Accounts, subcommands::cron::line::shell_of};

/// Common users in system crontabs whose names, unlike `backup`, make no sense for a script.
const WELL_KNOWN_USERS: [&str; 2] = ["nobody", "www-data"];

/// What the first word after the schedule is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstWord {
    /// The line makes sense only with a user column.
    User,
    /// The word is one of [`WELL_KNOWN_USERS`], and not a program. That says nothing about the other lines.
    WellKnownUser,
    /// The word is an account, and no program of that name is installed yet. See [`program_check`].
    Account,
    /// The word is read as a program, but the user should be told that it could be an account.
    Doubtful,
    /// The word is both an account and a program, and nothing suggests that the account is meant.
    Either,
    Program,
}

impl FirstWord {
    pub(super) fn of(entry: &Entry, accounts: &Accounts) -> Self {
        let programs = Programs::new(&entry.variables, entry.variables.get("HOME").map(Path::new));
        // With one of these characters, the shell acts on a part of the line even if it does not find the first word.
        let does_more = entry.rest.contains([';', '&', '|', '>', '`', '(']);
        let Some((word, command)) = split(&entry.rest) else {
            // Also recognise the syntax of the BSDs, which allows `user:group` and the flags `-q` and `-s`.
            let (word, rest) = first_word(without_flag(&entry.rest));
            let user = word.split_once(':').map_or(word, |(user, _)| user);
            let has_form =
                user != word || entry.rest.starts_with("-n") || matches!(first_word(rest).0, "-q" | "-s");
            let is_account = has_form && does_more && accounts.find(user).is_some() && !programs.exists(word);
            return if is_account { Self::Account } else { Self::Program };
        };
        let next = first_word(command).0;
        // A path that exists and is no program is an argument, as in `backup /home`.
        let is_command = || programs.exists(next) || (next.contains("bin/") && !Path::new(next).exists());
        match (accounts.find(word).is_some(), programs.exists(word)) {
            _ if word == "root" => Self::User,
            (false, true) => Self::Program,
            _ if ["cd /", "if ", "[ "].iter().any(|start| command.starts_with(start)) => Self::User,
            (true, false) if WELL_KNOWN_USERS.contains(&word) && has_plain_shell(entry) => {
                Self::WellKnownUser
            }
            (true, false) => Self::Account,
            (true, true) if !is_command() && !next.contains('=') => Self::Either,
            _ => Self::Doubtful,
        }
    }
}

/// Returns `false` if the line's shell may find a program that we do not. A wrapper script or a startup file can extend
/// PATH or define functions.
fn has_plain_shell(entry: &Entry) -> bool {
    match shell_of(&entry.variables).trim_start_matches("/usr").trim_start_matches("/bin/") {
        "sh" | "ash" | "dash" => true,
        "bash" => entry.variables.get("BASH_ENV").is_none() && env::var_os("BASH_ENV").is_none(),
        _ => false,
    }
}

/// Returns `true` if some line needs a user column and no line contradicts that, or if all lines name well-known users.
pub(super) fn is_evident(words: &[FirstWord]) -> bool {
    (words.contains(&FirstWord::User) && !words.contains(&FirstWord::Program))
        || words.iter().all(|word| *word == FirstWord::WellKnownUser)
}

/// Returns shell code that fails the run unless the line's first word is a program by then.
///
/// Without it, the shell would get past the unknown word in `backup dump; tidy`, and run `tidy` with our privileges.
///
/// Returns `None` if we do not know the shell's syntax, or if the line has a fallback. `backup dump || alert` works as
/// its author intended when the program is missing, so it must keep running `alert`.
pub(super) fn program_check(command: &str, shell: &str) -> Option<String> {
    let is_posix = matches!(shell.rsplit('/').next(), Some("sh" | "ash" | "dash" | "bash" | "ksh" | "zsh"));
    if !is_posix || Script::scan(command).handles_first_failure() {
        return None;
    }
    let word = shell_quoted(first_word(command).0);
    let advice =
        shell_quoted("is not a program, so the line was not run; if it is a user name, add --system");
    Some(format!("command -v {word} >/dev/null || {{ echo {word} {advice} >&2; exit 127; }}; "))
}

/// Splits what follows the schedule into a user and a command, if it has that form.
pub(super) fn split(rest: &str) -> Option<(&str, &str)> {
    let (user, command) = first_word(rest);
    let command = without_flag(command);
    let is_name =
        !user.starts_with(['-', '.']) && user.chars().all(|c| c.is_alphanumeric() || "._-@".contains(c));
    (is_name && !command.is_empty() && !command.starts_with(['-', '&', '|', ';'])).then_some((user, command))
}

/// Removes cronie's `-n` flag, which keeps the output of a successful run out of the mail.
pub(super) fn without_flag(command: &str) -> &str {
    if let ("-n", rest) = first_word(command) { rest } else { command }
}
