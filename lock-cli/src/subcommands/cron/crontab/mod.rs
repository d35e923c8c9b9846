//! Reads a crontab in any of its dialects, with the two comments that polylock adds to the format.
//!
//! [`entries`] finds the lines with jobs. Once [`user_column`] has seen all of them, this file makes a [`Line`] of each.

mod entries;
mod fields;
mod name;
mod percent;
mod permissions;
mod programs;
#[cfg(test)]
mod properties;
mod shell;
#[cfg(test)]
mod tests;
mod text;
mod user_column;

use std::{
    env,
    path::{Path, PathBuf},
};

use polylock::Name;

use self::{entries::Entry, programs::Programs, shell::first_word, user_column::FirstWord};
use super::line::Line;
use crate::{
    args::{Cron, Dialect, LineOptions},
    output::exit::{self, Failure},
    process::{Account, Accounts},
    runner::plan::Plan,
};

/// The dialects that must be selected explicitly, with their values of `--dialect`.
const OTHER_DIALECTS: [(Dialect, &str); 2] =
    [(Dialect::Supercronic, "supercronic"), (Dialect::Busybox, "busybox")];

/// An error or a warning, with the number of its line. It never repeats the arguments of a command, which may be secret.
type Remark = (usize, String);

pub(super) struct Crontab {
    pub(super) jobs: Vec<(Line, Plan)>,
    /// The text from which the jobs were read.
    pub(super) text: String,
}

/// Reads and validates all jobs, and prints the warnings.
pub(super) fn read(cron: &Cron) -> Result<Crontab, Failure> {
    let file = cron.file.display();
    let text =
        text::read(&cron.file).map_err(|error| Failure::usage(format!("cannot read {file}: {error}")))?;
    let reader =
        parse(cron, &text).map_err(|(line, why)| Failure::usage(format!("{file}, line {line}: {why}")))?;
    if reader.jobs.is_empty() {
        exit::complain(&format!("{file} has no jobs"));
    }
    for (line, warning) in reader.warnings {
        exit::complain(&format!("{file}, line {line}: {warning}"));
    }
    if reader.has_users {
        permissions::warnings(&cron.file).iter().for_each(|warning| exit::complain(warning));
    }
    Ok(Crontab { jobs: reader.jobs, text })
}

/// Returns `true` if the file no longer has this text. A pipe is not read a second time.
pub(super) fn has_changed(file: &Path, loaded: &str) -> bool {
    file.is_file() && !text::read(file).is_ok_and(|text| text == loaded)
}

/// Reads the text in the chosen dialect. If none was chosen, an error suggests a dialect in which the text is valid.
fn parse<'a>(cron: &'a Cron, text: &str) -> Result<Reader<'a>, Remark> {
    Reader::read(cron, cron.dialect, text).map_err(|(line, why)| {
        let fits = |dialect| cron.dialect.is_none() && Reader::read(cron, Some(dialect), text).is_ok();
        match OTHER_DIALECTS.into_iter().find(|(dialect, _)| fits(*dialect)) {
            Some((_, name)) => {
                (line, format!("{why}. If the file is written for {name}, add --dialect {name}"))
            }
            None => (line, why),
        }
    })
}

struct Reader<'a> {
    cron: &'a Cron,
    dialect: Option<Dialect>,
    accounts: Accounts,
    has_users: bool,
    /// The number of the present line.
    number: usize,
    jobs: Vec<(Line, Plan)>,
    warnings: Vec<Remark>,
}

impl<'a> Reader<'a> {
    fn read(cron: &'a Cron, dialect: Option<Dialect>, text: &str) -> Result<Self, Remark> {
        let (entries, warnings) = entries::read(text, dialect)?;
        // Continue if the accounts cannot be read. Only a crontab with user names needs them, and such a crontab is
        // refused later.
        let accounts =
            Accounts::read().inspect_err(|error| exit::complain(&error.to_string())).unwrap_or_default();
        let words: Vec<_> = entries.iter().map(|entry| FirstWord::of(entry, &accounts)).collect();
        let has_users =
            cron.system || (matches!(dialect, None | Some(Dialect::Cron)) && user_column::is_evident(&words));
        let mut reader = Self { cron, dialect, accounts, has_users, number: 0, jobs: Vec::new(), warnings };
        reader.warn_about_file(&entries);
        for (entry, word) in entries.into_iter().zip(words) {
            reader.number = entry.number;
            reader.read_job(entry, word).map_err(|why| (reader.number, why))?;
        }
        reader.warnings.sort_by_key(|(line, _)| *line);
        Ok(reader)
    }

    fn read_job(&mut self, entry: Entry, word: FirstWord) -> Result<(), String> {
        let fields = fields::translate(&entry.fields, self.dialect)?;
        let (user, command) = self.split_user(&entry, word)?;
        if fields::never_match(&fields) {
            self.warn("no day of the calendar matches this line, so it never runs");
            return Ok(());
        }
        let (name, options) =
            (self.name_for(user, command, entry.name.as_deref())?, entry.options.or(&self.cron.options));
        let (command, input) = self.split_input(command, &options);
        let zones =
            [entry.variables.get("CRON_TZ").cloned(), self.cron.time_zone.clone(), env::var("CRON_TZ").ok()];
        let home = entry.variables.get("HOME").map(PathBuf::from);
        let mut line = Line {
            schedule: name::resolve_random(&fields, &name),
            name,
            time_zone: zones.into_iter().flatten().find(|zone| !zone.is_empty()),
            user: user.map(String::from),
            account: None,
            directory: match self.dialect {
                None | Some(Dialect::Cron) => home,
                Some(Dialect::Busybox) => home.or_else(|| {
                    env::var_os("HOME").map(PathBuf::from).filter(|home| user.is_none() && home.is_dir())
                }),
                Some(Dialect::Supercronic) => None,
            },
            program_check: None,
            command,
            input,
            variables: entry.variables.clone(),
            options,
        };
        match user.map(|user| self.account_of(user)) {
            Some(Ok(account)) => line.log_in(account),
            Some(Err(why)) => self.refuse_here(why)?,
            None if matches!(word, FirstWord::WellKnownUser | FirstWord::Account) => {
                self.guard_against_user_name(&mut line);
            }
            None => {}
        }
        self.warn_about_missing_files(&line);
        let plan = line.plan(self.cron).map_err(|failure| failure.to_string())?;
        self.jobs.push((line, plan));
        Ok(())
    }

    /// Splits the rest of a line into the user and the command. Returns an error if its first word can be neither.
    fn split_user<'e>(
        &mut self,
        entry: &'e Entry,
        word: FirstWord,
    ) -> Result<(Option<&'e str>, &'e str), String> {
        let command = user_column::without_flag(&entry.rest);
        let first = first_word(command).0;
        if fields::looks_like_a_field(first)
            && !Programs::new(&entry.variables, None).exists(first)
            && self.accounts.find(first).is_none()
        {
            return Err(
                "the schedule has too many fields; write minute, hour, day of the month, month and day of \
                        the week, and no year"
                    .into(),
            );
        }
        if self.has_users {
            if entry.fields.len() == 6 && self.dialect.is_none() {
                self.warn("cron would refuse six fields here; polylock takes the first as seconds");
            }
            let split = user_column::split(&entry.rest).map(|(user, command)| (Some(user), command));
            return split.ok_or_else(|| {
                "expected a user and a command after the schedule, such as: root backup".into()
            });
        }
        if command.is_empty() || command.starts_with('-') {
            return Err("expected a command after the schedule; remove any flag before it, except -n".into());
        }
        match word {
            FirstWord::User => {
                return Err(format!(
                    "`{first}` looks like a user name; give every line a user and add --system, or remove `{first}`. If \
                     it is a program, write its path"
                ));
            }
            FirstWord::Doubtful if matches!(self.dialect, None | Some(Dialect::Cron)) => {
                self.warn(format!("`{first}` is taken as a program; if it is a user name, add --system"));
            }
            _ => {}
        }
        Ok((None, command))
    }

    /// Handles a command whose first word is a user name and no program, as if `--system` had been forgotten.
    fn guard_against_user_name(&mut self, line: &mut Line) {
        line.program_check = user_column::program_check(&line.command, line.shell());
        let effect = match line.program_check {
            Some(_) => "the job fails until that program exists",
            None => "the rest of the line runs as the user of polylock",
        };
        self.warn(format!(
            "`{}` is taken as a program, although it is not on the PATH and a user has that name, so {effect}; to run \
             the line as that user, give every line a user and add --system",
            first_word(&line.command).0
        ));
    }

    /// Refuses the file, except for `--check`, which may run on another machine or as another user than the jobs will.
    fn refuse_here(&mut self, why: String) -> Result<(), String> {
        if !self.cron.check {
            return Err(why);
        }
        self.warn(format!("the file would be refused here: {why}"));
        Ok(())
    }

    fn account_of(&self, user: &str) -> Result<Account, String> {
        let account =
            self.accounts.find(user).ok_or_else(|| format!("the user {user:?} is not in /etc/passwd"))?;
        Some(account)
            .filter(Account::is_available)
            .ok_or_else(|| format!("only root on Linux can run a command as the user {user:?}"))
    }

    fn split_input(&mut self, text: &str, options: &LineOptions) -> (String, Option<String>) {
        if self.dialect.is_none() && text.ends_with(" \\") {
            self.warn("a backslash continues a line only with --dialect busybox");
        }
        if options.literal_percent || matches!(self.dialect, Some(Dialect::Busybox | Dialect::Supercronic)) {
            return (text.into(), None);
        }
        let (command, input) = percent::split_input(text);
        if input.as_ref().is_some_and(|input| percent::is_accidental(&command, input, self.dialect.is_some()))
        {
            self.warn(r"as in cron, % ends the command, and the rest is its input; write \%, or add --literal-percent");
        }
        if command.contains(r"\\") {
            self.warn(r"the shell gets \\ unchanged, as from cronie, whereas Debian's cron turns it into \");
        }
        (command, input)
    }

    fn name_for(&mut self, user: Option<&str>, command: &str, given: Option<&str>) -> Result<String, String> {
        let is_taken = |name: &String| self.jobs.iter().any(|(job, _)| job.name == *name);
        let name = if let Some(name) = given {
            Name::new(name).map_err(|error| error.to_string())?;
            format!("{}{name}", self.cron.prefix)
        } else {
            // Derive the name from the command. If several lines have the same command, the later lines get a numeric
            // suffix.
            let first = format!("{}{}", self.cron.prefix, name::of_command(user, command));
            if name::may_show_a_secret(command) {
                let warning = "the job's name may show a part of a variable's value, also in logs and metrics; choose a \
                               name with a comment such as `# name: backup` above the line";
                self.warnings.push((self.number, warning.into()));
            }
            if is_taken(&first) {
                let warning =
                    "an earlier line has this command; give each a `# name:`, or an edit can run one twice";
                self.warnings.push((self.number, warning.into()));
            }
            let later = (2..).map(|number| format!("{first}-{number}"));
            [first.clone()].into_iter().chain(later).find(|name| !is_taken(name)).unwrap_or_default()
        };
        if is_taken(&name) {
            return Err(format!("another job has the name {name:?} already"));
        }
        Name::new(&name).map(|_| name).map_err(|error| error.to_string())
    }

    fn warn(&mut self, warning: impl Into<String>) {
        self.warnings.push((self.number, warning.into()));
    }

    /// Adds the warnings that are reported only once per file.
    fn warn_about_file(&mut self, entries: &[Entry]) {
        let expects_mail = |entry: &&Entry| entry.variables.get("MAILTO").is_some_and(|to| !to.is_empty());
        if let Some(entry) = entries.iter().find(expects_mail).filter(|_| self.cron.on_failure.is_none()) {
            let warning = "MAILTO is ignored; polylock prints all output, and --on-failure can send mail";
            self.warnings.push((entry.number, warning.into()));
        }
        for (other, name) in OTHER_DIALECTS.into_iter().filter(|_| self.dialect.is_none() && !self.has_users)
        {
            if let Some(entry) = entries.iter().find(|entry| fields::differ_in(&entry.fields, other)) {
                let ours = if entry.fields.len() == 6 { "with seconds first" } else { "as cron does" };
                let warning = format!(
                    "polylock reads this schedule {ours}, but it means other times to {name}; add --dialect {name}, or \
                     confirm it with --dialect cron"
                );
                self.warnings.push((entry.number, warning));
            }
        }
    }

    fn warn_about_missing_files(&mut self, line: &Line) {
        if let Some(home) = line.variables.get("HOME").map(PathBuf::from).filter(|home| !home.is_dir()) {
            let effect =
                if line.directory.as_ref() == Some(&home) { ", so the job cannot start" } else { "" };
            self.warn(format!("the home directory {} does not exist{effect}", home.display()));
        }
        let programs = Programs::new(&line.variables, line.directory.as_deref());
        if !programs.exists(line.shell()) {
            self.warn(format!("the shell {} does not exist, or is not executable", line.shell()));
        }
        // Report a missing program only with `--check`, never in a replica's log, because a mistake in quoting can make
        // a secret look like a program.
        if self.cron.check
            && let Some(program) = programs.first_missing(&line.command)
        {
            self.warn(format!("the program {program} does not exist, or is not executable"));
        }
    }
}
