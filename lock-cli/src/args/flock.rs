//! Accepts the syntax that users know from flock(1): `--wait 10`, a command without `--`, and `--` before a name that
//! begins with a dash.

use std::ffi::OsString;

use clap::{Arg, CommandFactory};

use super::{Args, duration};

/// A command line of `polylock run`, rewritten so that clap can parse it.
pub(super) struct Line {
    pub(super) words: Vec<OsString>,
    /// A name that clap would mistake for an option. `words` has a placeholder in its place.
    pub(super) dashed_name: Option<String>,
}

/// Rewrites a flock-style command line. Returns `None` if the subcommand is not `run`, or the line cannot be rewritten.
pub(super) fn rewrite(words: &[OsString]) -> Option<Line> {
    let (before, rest) = words.split_at(after_run(words)?);
    let mut line = Line { words: before.into(), dashed_name: None };
    let (mut rest, mut has_name) = (rest.iter().cloned().peekable(), false);
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    while let Some(word) = rest.next() {
        match &*text(&word) {
            "--" => {
                // Only a word with a leading dash counts as the name. Any other word is probably a command whose NAME
                // was forgotten.
                if let Some(name) = rest.next_if(|name| !has_name && text(name).starts_with('-')) {
                    line.dashed_name = Some(name.into_string().ok()?);
                    line.words.push("NAME".into());
                    rest.next_if(|word| word == "--");
                }
                line.words.push(word);
                break;
            }
            "--wait" => match rest.next_if(|next| is_time(&text(next))) {
                Some(time) => line.words.push(format!("--wait={}", text(&time)).into()),
                None => line.words.push(word),
            },
            option if option.len() > 1 && option.starts_with('-') => {
                line.words.push(word);
                line.words.extend(rest.next_if(|_| lacks_value(option)));
            }
            _ if !has_name => {
                has_name = true;
                line.words.push(word);
            }
            // This is a URL without `--url`. If we ran it as a command, the error message would show its password.
            command if command.contains("://") => return None,
            _ => {
                line.words.extend(["--".into(), word]);
                break;
            }
        }
    }
    line.words.extend(rest);
    Some(line)
}

/// Returns `true` if the word is meant as a duration. That includes any word that begins with a digit, because treating
/// a mistyped duration as the name or the command would run the wrong program.
fn is_time(word: &str) -> bool {
    duration(word).is_ok() || word.starts_with(|c: char| c.is_ascii_digit())
}

/// Whether the only word between `run` and `--` begins with a dash, and is longer than a short option.
pub(super) fn has_dashed_name(words: &[OsString]) -> bool {
    let Some([name, dashes, ..]) = after_run(words).map(|at| &words[at..]) else { return false };
    dashes == "--" && name.len() > 2 && name.to_string_lossy().starts_with('-')
}

/// Returns the position of the subcommand.
pub(super) fn action_at(words: &[OsString]) -> Option<usize> {
    (1..words.len())
        .find(|&at| !words[at].to_string_lossy().starts_with('-') && words[at - 1] != "--log-format")
}

/// Returns the position of the word after `run`.
fn after_run(words: &[OsString]) -> Option<usize> {
    let action = action_at(words)?;
    (words[action] == "run").then_some(action + 1)
}

/// Whether the next word is the value of this option, or of the last one in a group such as `-xw`.
fn lacks_value(option: &str) -> bool {
    let command = Args::command();
    let options = command.find_subcommand("run").into_iter().flat_map(clap::Command::get_arguments);
    let with_value: Vec<&Arg> =
        options.chain(command.get_arguments()).filter(|arg| arg.get_action().takes_values()).collect();
    if let Some(long) = option.strip_prefix("--") {
        return with_value.iter().any(|arg| arg.get_long() == Some(long));
    }
    let first = option.find(|letter| with_value.iter().any(|arg| arg.get_short() == Some(letter)));
    first == Some(option.len() - 1)
}
