//! The format of crontab(5), and the two comments that polylock adds to it.

mod name;
mod text;

use std::{collections::BTreeMap, env};

use clap::Parser;
use polylock::{Name, recipes::Schedule};

use super::line::Line;
use crate::{
    args::{Cron, LineOptions},
    output::exit::{self, Failure},
    runner::plan::Plan,
};

const MAX_JOBS: usize = 1000;

/// Reads and validates all jobs. An error names its line, and does not repeat the command, which may be secret.
pub(super) fn read(cron: &Cron) -> Result<Vec<(Line, Plan)>, Failure> {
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
    Ok(reader.jobs.into_iter().zip(reader.plans).collect())
}

fn parse<'a>(cron: &'a Cron, text: &str) -> Result<Reader<'a>, (usize, String)> {
    let (variables, comments) = Default::default();
    let mut reader = Reader {
        cron,
        number: 0,
        variables,
        comments,
        jobs: Vec::new(),
        plans: Vec::new(),
        warnings: Vec::new(),
    };
    for line in text.split('\n') {
        reader.number += 1;
        reader.read_line(line.trim_start()).map_err(|why| (reader.number, why))?;
    }
    match reader.comments {
        Some(Comments { line, is_of_retired_job: false, .. }) => {
            Err((line, "no job follows this comment".into()))
        }
        _ => Ok(reader),
    }
}

struct Reader<'a> {
    cron: &'a Cron,
    /// The number of the present line.
    number: usize,
    variables: BTreeMap<String, String>,
    comments: Option<Comments>,
    jobs: Vec<Line>,
    /// The plan of each job, in the same order.
    plans: Vec<Plan>,
    warnings: Vec<(usize, &'static str)>,
}

/// What comments say about the next job.
#[derive(Default)]
struct Comments {
    line: usize,
    name: Option<String>,
    options: LineOptions,
    /// A job that is commented out has followed them.
    is_of_retired_job: bool,
}

impl Reader<'_> {
    fn read_line(&mut self, line: &str) -> Result<(), String> {
        if let Some(comment) = line.strip_prefix('#') {
            return self.read_comment(comment.trim_start_matches('#').trim());
        }
        if line.contains(['\u{fffd}', '\0']) {
            return Err("it is not text in UTF-8; save the file in that encoding".into());
        }
        match variable(line) {
            Some((name, value)) => {
                if name == "CRON_TZ" && !value.is_empty() {
                    let schedule = Schedule::cron("@daily").and_then(|schedule| schedule.in_time_zone(value));
                    schedule.map_err(|error| error.to_string())?;
                }
                match name {
                    "MAILTO" if !value.is_empty() => {
                        self.warn("MAILTO is ignored; polylock prints all output")
                    }
                    "POLYLOCK_URL" | "POLYLOCK_URL_FILE"
                        if !env::var(name).is_ok_and(|ours| ours == value) =>
                    {
                        self.warn("this variable is only for the commands; it does not choose the server of the jobs");
                    }
                    _ => {}
                }
                self.variables.insert(name.into(), value.into());
            }
            None if line.is_empty() => {}
            None => self.read_job(line)?,
        }
        Ok(())
    }

    fn read_comment(&mut self, comment: &str) -> Result<(), String> {
        let (word, value) = comment.split_once(':').unwrap_or_default();
        let (word, value) = (word.trim().to_lowercase(), value.trim());
        if word != "name" && word != "polylock" {
            let is_schedule = |fields: &[&str]| Schedule::cron(&name::without_chance(fields, "")).is_ok();
            if let Some(comments) = &mut self.comments {
                comments.is_of_retired_job |=
                    split_job(comment).is_some_and(|(fields, _)| is_schedule(&fields));
            }
            return Ok(());
        }
        self.comments.take_if(|comments| comments.is_of_retired_job);
        let comments =
            self.comments.get_or_insert_with(|| Comments { line: self.number, ..Comments::default() });
        if word == "polylock" {
            let updated =
                comments.options.try_update_from(["polylock"].into_iter().chain(value.split_whitespace()));
            updated.map_err(|_| "expected options such as --attempts 3 --retry-after 30s --timeout 10m")?;
        } else if comments.name.replace(unquoted(value).into()).is_some() {
            return Err("the next job has a name already".into());
        }
        Ok(())
    }

    fn warn(&mut self, warning: &'static str) {
        self.warnings.push((self.number, warning));
    }

    fn read_job(&mut self, line: &str) -> Result<(), String> {
        if self.jobs.len() == MAX_JOBS {
            return Err(format!("a crontab has at most {MAX_JOBS} jobs"));
        }
        let (fields, command) = split_job(line)
            .filter(|(fields, _)| !fields.iter().any(|field| field.contains(['=', ':'])))
            .ok_or("expected a variable, or five fields and a command, such as: 30 2 * * * backup")?;
        if fields == ["@reboot"] {
            return Err("@reboot is no time; run this command before you start polylock".into());
        }
        if first_word(command).0 == "root" {
            return Err("a user name is only for /etc/crontab; remove `root`".into());
        }
        let comments = self.comments.take().unwrap_or_default();
        // The comments may belong to either job, and a wrong guess would give this one the wrong history.
        if comments.is_of_retired_job {
            return Err(format!(
                "a job that is commented out stands between this one and the comment in line {}; move that comment \
                 to its job, or remove it",
                comments.line
            ));
        }
        let name = self.name_for(command, comments.name)?;
        let (command, input) = split_input(command);
        if input.is_some() && command.ends_with('+') {
            self.warn(r"as in cron, % ends the command; write \% in the format of a date");
        }
        let zones =
            [self.variables.get("CRON_TZ").cloned(), self.cron.time_zone.clone(), env::var("CRON_TZ").ok()];
        let job = Line {
            schedule: name::without_chance(&fields, &name),
            name,
            time_zone: zones.into_iter().flatten().find(|zone| !zone.is_empty()),
            command,
            input,
            variables: self.variables.clone(),
            options: comments.options,
        };
        self.plans.push(job.plan(self.cron).map_err(|failure| failure.to_string())?);
        self.jobs.push(job);
        Ok(())
    }

    fn name_for(&mut self, command: &str, given: Option<String>) -> Result<String, String> {
        let is_taken = |name: &String| self.jobs.iter().any(|job| job.name == *name);
        let name = if let Some(name) = given {
            Name::new(&name).map_err(|error| error.to_string())?;
            format!("{}{name}", self.cron.prefix)
        } else {
            // The same command may have several lines.
            let first = format!("{}{}", self.cron.prefix, name::of_command(command));
            if is_taken(&first) {
                let warning =
                    "an earlier line has this command; give each a `# name:`, or an edit can run one twice";
                self.warnings.push((self.number, warning));
            }
            let later = (2..).map(|number| format!("{first}-{number}"));
            [first.clone()].into_iter().chain(later).find(|name| !is_taken(name)).unwrap_or_default()
        };
        if is_taken(&name) {
            return Err(format!("another job has the name {name:?} already"));
        }
        Name::new(&name).map(|_| name).map_err(|error| error.to_string())
    }
}

/// `NAME = value`. Quotes keep white space at the ends of the value. Nothing in it is expanded.
fn variable(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim_end();
    let is_name =
        !unquoted(name).is_empty() && (unquoted(name) != name || !name.contains(char::is_whitespace));
    is_name.then(|| (unquoted(name), unquoted(value.trim())))
}

fn unquoted(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

/// The fields of the schedule, and the command. With six fields, the first specifies seconds.
fn split_job(line: &str) -> Option<(Vec<&str>, &str)> {
    // In cronie, `-` keeps a job out of the log, and `-n` keeps its output out of the mail.
    let (mut rest, mut fields) = (line.strip_prefix('-').unwrap_or(line), Vec::new());
    let is_weekday = |word: &str| {
        word.starts_with('*')
            || Schedule::cron(&name::without_chance(&["*", "*", "*", "*", word], "")).is_ok()
    };
    let count = if rest.starts_with('@') { 1 } else { 5 };
    while fields.len() < count
        || (fields.len() == 5 && !rest.starts_with('/') && is_weekday(first_word(rest).0))
    {
        let (field, after) = first_word(rest);
        fields.push(field);
        rest = after;
    }
    let command = if first_word(rest).0 == "-n" { first_word(rest).1 } else { rest };
    (!command.is_empty()).then_some((fields, command.trim_end()))
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// The first `%` ends the command, and what follows is its input, with a line break for each `%`. `\%` is a `%`.
fn split_input(text: &str) -> (String, Option<String>) {
    let (mut lines, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            '%' => lines.push('\n'),
            '\\' => match characters.next() {
                Some('%') => lines.push('%'),
                other => lines.extend(['\\'].into_iter().chain(other)),
            },
            other => lines.push(other),
        }
    }
    let Some((command, input)) = lines.split_once('\n') else { return (lines, None) };
    let end = if input.is_empty() || input.ends_with('\n') { "" } else { "\n" };
    (command.into(), Some(format!("{input}{end}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::args::{Action, Args};

    fn jobs(text: &str) -> Result<Vec<Line>, (usize, String)> {
        let Action::Cron(cron) = Args::parse_from(["polylock", "cron", "file"]).action else { panic!() };
        parse(&cron, text).map(|reader| reader.jobs)
    }

    #[test]
    fn the_forms_of_crontab_5_are_read() {
        let text = r#"
            # Every night
            A = " b = c "
            'X Y'=z # no comment
            CRON_TZ=Asia/Tokyo
            # Name: mail
            # polylock: --attempts 3
            # polylock: --timeout=1m
            -0 22 * * mon-fri  -n  mail -s "10\%" a\\%Joe,%%A=b?
            CRON_TZ=
            @daily	A=b /bin/x
            */5 * * * * * A=b /bin/x
            # name: retired
            # 1 2 * * * old
            # polylock: --attempts 1
            1 2 * * 0 /2 up
        "#;
        let jobs = jobs(text).unwrap();
        let seen: Vec<_> =
            jobs.iter().map(|job| (&*job.schedule, &*job.command, job.input.as_deref())).collect();
        let expected = [
            ("0 22 * * mon-fri", r#"mail -s "10%" a\\"#, Some("Joe,\n\nA=b?\n")),
            ("@daily", "A=b /bin/x", None),
            ("*/5 * * * * *", "A=b /bin/x", None),
            ("1 2 * * 0", "/2 up", None),
        ];
        assert_eq!(seen, expected);
        let mail = &jobs[0];
        assert_eq!((&*mail.variables["A"], &*mail.variables["X Y"]), (" b = c ", "z # no comment"));
        assert_eq!((&*mail.name, mail.time_zone.as_deref()), ("mail", Some("Asia/Tokyo")));
        assert_eq!((mail.options.attempts, mail.options.timeout), (Some(3), Some(Duration::from_mins(1))));
        assert_eq!((&jobs[1].options, &jobs[1].time_zone), (&LineOptions::default(), &None));
        assert_eq!(jobs[2].name, format!("{}-2", jobs[1].name));
        assert_ne!(jobs[3].name, "retired");
    }

    #[test]
    fn what_is_probably_a_mistake_gets_a_warning() {
        let Action::Cron(cron) = Args::parse_from(["polylock", "cron", "file"]).action else { panic!() };
        let text = "MAILTO=\nMAILTO=me\nPOLYLOCK_URL=x:\n@daily x\n@hourly x\n@daily echo $(date +%F)";
        let lines: Vec<_> = parse(&cron, text).unwrap().warnings.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [2, 3, 5, 6]);
    }

    #[test]
    fn an_error_names_its_line_and_its_cause() {
        for (text, line, cause) in [
            ("\n0 25 * * * x", 2, "the hour is \"25\", but must be from 0 to 23"),
            ("0 2 * * *", 1, "five fields and a command"),
            ("0 2 * * backup s3cr3t", 1, "the day of the week is \"backup\""),
            ("0 2 * * PASSWORD=s3cr3t backup", 1, "five fields and a command"),
            ("# name: a\n#@daily x\n@hourly x", 3, "the comment in line 1"),
            ("@reboot x", 1, "@reboot is no time"),
            ("@daily root x", 1, "remove `root`"),
            ("CRON_TZ=Europe/Berln\n@daily x", 1, "Europe/Berln"),
            ("# name: a\n@daily x\n# name: a\n@daily y", 4, "another job has the name \"a\""),
            ("@daily x\n# name: a\n\n", 2, "no job follows"),
            ("# polylock: --attempts 0\n@daily x", 1, "expected options"),
            ("@daily \u{fffd}", 1, "UTF-8"),
        ] {
            let (number, why) = jobs(text).unwrap_err();
            assert!(
                number == line && why.contains(cause) && !why.contains("s3cr3t"),
                "{text}: {number}: {why}"
            );
        }
    }
}
