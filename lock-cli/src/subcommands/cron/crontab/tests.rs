//! The expected values come from the sources of cronie (`entry.c`, `do_command.c`), BusyBox (`crond.c`) and supercronic
//! (`crontab.go`, `cronexpr_parse.go`).

use std::time::Duration;

use clap::Parser;

use super::*;
use crate::args::{Action, Args};

pub(super) fn read_with(flags: &str, text: &str) -> Result<(Vec<Line>, Vec<Remark>), Remark> {
    let words = ["polylock", "cron", "file"].into_iter().chain(flags.split_whitespace());
    let Action::Cron(cron) = Args::parse_from(words).action else { panic!() };
    parse(&cron, text)
        .map(|reader| (reader.jobs.into_iter().map(|(line, _)| line).collect(), reader.warnings))
}

fn jobs(text: &str) -> Result<Vec<Line>, Remark> {
    read_with("", text).map(|(jobs, _)| jobs)
}

fn first_job(flags: &str, text: &str) -> Line {
    read_with(flags, text).unwrap_or_else(|error| panic!("{text}: {error:?}")).0.remove(0)
}

fn warnings(flags: &str, text: &str) -> String {
    read_with(flags, text).unwrap().1.iter().map(|(line, warning)| format!("{line}: {warning}\n")).collect()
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
    let seen: Vec<_> = jobs.iter().map(|job| (&*job.schedule, &*job.command, job.input.as_deref())).collect();
    let expected = [
        ("0 22 * * mon-fri", r#"mail -s "10%" a\\"#, Some("Joe,\n\nA=b?\n")),
        ("@daily", "A=b /bin/x", None),
        ("*/5 * * * * *", "A=b /bin/x", None),
        ("1 2 * * 0", "/2 up", None),
    ];
    assert_eq!(seen, expected);
    let mail = &jobs[0];
    assert_eq!(
        (mail.variables.get("A").unwrap().as_str(), mail.variables.get("X Y").unwrap().as_str()),
        (" b = c ", "z # no comment")
    );
    assert_eq!((&*mail.name, mail.time_zone.as_deref()), ("mail", Some("Asia/Tokyo")));
    assert_eq!((mail.options.attempts, mail.options.timeout), (Some(3), Some(Duration::from_mins(1))));
    assert_eq!((&jobs[1].options, &jobs[1].time_zone), (&LineOptions::default(), &None));
    assert_eq!(jobs[2].name, format!("{}-2", jobs[1].name));
    assert_ne!(jobs[3].name, "retired");
}

#[test]
fn the_options_of_several_comments_add_up_and_override_the_flags() {
    let text = "# polylock: --overlap --catch-up 5s\n# polylock: --literal-percent\n@daily date +%F";
    let Line { options, command, .. } = first_job("--catch-up 1h --attempts 2", text);
    assert_eq!(
        (options.overlap, options.catch_up, options.attempts),
        (true, Some(Duration::from_secs(5)), Some(2))
    );
    assert_eq!(command, "date +%F");
}

#[test]
fn each_dialect_has_its_own_times() {
    for (dialect, fields, meaning) in [
        ("cron", "0 0 */2 JAN Mon", "0 0 */2 JAN Mon"),
        ("cron", "0 0 * Sept Tuesday-thurs", "0 0 * sep tue-thu"),
        ("cron", "*/5 * * * * *", "*/5 * * * * *"),
        ("supercronic", "*/5 * * * * *", "*/5 * * * *"),
        ("supercronic", "*/5 * ? * * friday *", "*/5 * * * * fri"),
        ("supercronic", "0 0 */2 * 1/2", "0 0 1-31/2 * 1-6/2"),
        ("supercronic", "0 0 L * 5#3", "0 0 L * 5#3"),
        ("supercronic", "@hourly", "@hourly"),
        ("busybox", "*/15 2 * * 6", "*/15 2 * * 6"),
        ("busybox", "5/10 22-3/2 * nov-jan sat-mon", "5 0,2,22 * 1,11,12 0,1,6"),
        ("busybox", "0 0 */10 * */3", "0 0 10,20,30 * 0-6/3"),
        ("busybox", "0 0 1 * 0-6", "0 0 1 * *"),
    ] {
        let job = first_job(&format!("--dialect {dialect}"), &format!("{fields} 7z a"));
        assert_eq!((&*job.schedule, &*job.command), (meaning, "7z a"), "{dialect}: {fields}");
    }
}

#[test]
fn each_dialect_has_its_own_commands_and_variables() {
    let text = "A=1\n@daily echo a\\%b%c #d\nA=2";
    for (dialect, command, input, variable) in [
        ("cron", "echo a%b", Some("c #d\n"), "1"),
        ("busybox", r"echo a\%b%c", None, "1"),
        ("supercronic", r"echo a\%b%c #d", None, "2"),
    ] {
        let job = first_job(&format!("--dialect {dialect}"), text);
        assert_eq!(
            (&*job.command, job.input.as_deref(), job.variables.get("A").unwrap().as_str()),
            (command, input, variable)
        );
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_user_column_is_recognised_only_where_it_is_evident() {
    for (text, user, command) in [
        ("@daily root -n report", Some("root"), "report"),
        ("17 3 * * * nobody /usr/local/bin/dump", Some("nobody"), "/usr/local/bin/dump"),
        ("@daily stranger cd /app; report", Some("stranger"), "cd /app; report"),
        ("@daily stranger report\n@daily root report", Some("stranger"), "report"),
        ("@daily stranger /bin/sh", None, "stranger /bin/sh"),
        ("SHELL=/app/with-env.sh\n@daily root report", Some("root"), "report"),
        ("@daily bin /tmp", None, "bin /tmp"),
        ("@daily nobody --all", None, "nobody --all"),
        ("@daily sync /bin/sh", None, "sync /bin/sh"),
        ("@daily nice /bin/sh", None, "nice /bin/sh"),
    ] {
        let job = first_job("--check", text);
        assert_eq!((job.user.as_deref(), &*job.command), (user, command), "{text}");
    }
    assert_eq!(first_job("--check --system", "@daily sync report").user.unwrap(), "sync");
    assert!(read_with("--system", "@daily /bin/sh x").unwrap_err().1.contains("expected a user"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_line_that_may_name_a_user_keeps_its_meaning_and_gets_a_warning() {
    for (command, other_line) in [
        ("bin db", ""),
        ("bin /bin/sh", ""),
        ("bin sync", ""),
        ("bin $REPORT; true", ""),
        ("bin -q true; id", ""),
        ("-n bin true; id", ""),
        ("bin:nogroup true; id", ""),
        ("nobody /bin/sh", "@daily /bin/true"),
        ("nobody /bin/sh", "@daily sync /tmp"),
        ("stranger /bin/sh; id", ""),
        ("stranger test -f /archive", ""),
        ("sync A=1 true; id", ""),
    ] {
        let text = format!("@daily {command}\n{other_line}");
        let job = first_job("", &text);
        assert_eq!((job.user.as_deref(), &*job.command), (None, command.trim_start_matches("-n ")));
        assert!(warnings("", &text).contains("add --system"), "{text}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_line_with_a_possible_user_column_runs_only_if_it_has_a_fallback() {
    for (command, runs) in [
        ("bin db || alert", true),
        ("bin db 2>&1 | gzip && upload||alert; tidy", true),
        ("bin db; ping \"$?\"", true),
        ("bin db; ping ${?}", true),
        ("bin db | gzip; ping ${PIPESTATUS[0]}", true),
        ("bin db | gzip", false),
        ("bin db; tidy || true", false),
        ("bin db; tidy; ping $?", false),
        ("bin 'a||b' $(pwd || true); tidy", false),
        ("bin db; tidy # or $?", false),
        ("bin db%a||b", false),
    ] {
        let text = format!("@daily {command}");
        assert_eq!(first_job("", &text).program_check.is_none(), runs, "{command}");
        assert_eq!(warnings("", &text).contains("runs as the user of polylock"), runs, "{command}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_program_that_only_bash_may_find_is_not_taken_for_a_user() {
    let file = |command: &str| format!("SHELL=/bin/bash\nBASH_ENV=/app/env\n@daily {command}");
    for command in ["nobody /bin/sh", "nobody true && id", "nobody --all >log"] {
        let job = first_job("", &file(command));
        assert_eq!((job.user.as_deref(), &*job.command), (None, command));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_program_that_only_another_shell_may_find_is_not_taken_for_a_user() {
    for shell in ["/bin/zsh", "/app/with-env.sh", "/app/bin/bash"] {
        let job = first_job("--check", &format!("SHELL={shell}\n@daily nobody /bin/sh"));
        assert_eq!((job.user.as_deref(), &*job.command), (None, "nobody /bin/sh"), "{shell}");
    }
}

#[test]
fn suspicious_crontab_lines_get_a_warning() {
    for (text, warning) in [
        ("MAILTO=\n@daily true\nMAILTO=me\n@daily false", "4: MAILTO is ignored"),
        ("POLYLOCK_URL=x:", "1: this variable is only for the commands"),
        ("RANDOM_DELAY=5", "1: RANDOM_DELAY delays no job"),
        ("@daily true\n@hourly true", "2: an earlier line has this command"),
        ("@daily true\nA=1", "--dialect supercronic"),
        ("*/5 * * * * * true", "with seconds first, but it means other times to supercronic"),
        ("0 0 */2 * * true", "--dialect busybox"),
        ("10 4 * * * * root true", "takes the first as seconds"),
        ("0 0 31 2 * true", "never runs"),
        (r"@daily find . -exec true {} \\;", "1: the shell gets \\\\ unchanged"),
        ("@daily stranger report", "add --system"),
        ("HOME=/no/home\n@daily true", "2: the home directory /no/home does not exist"),
        ("SHELL=/no/shell\n@daily true", "2: the shell /no/shell does not exist"),
        ("@daily cd / && A='b; c' /no/program 2>&1", "the program /no/program does not exist"),
        ("PATH=/no/bin\n@daily echo | cat", "the program cat does not exist"),
    ] {
        let warnings = warnings("--check", text);
        assert!(warnings.contains(warning), "{text}: {warnings}");
    }
}

#[test]
fn a_percent_sign_that_cuts_a_command_gets_a_warning() {
    for command in [
        r#"cat >"app-$(date +%F).sql""#,
        r#"cat >app-$(date +"%F").sql"#,
        "cat >app-`date +'%F'`.sql",
        "sleep $((RANDOM % 60)); true",
        "fetch --format '%{code}'",
        "fetch https://host/a%20b",
        "cat ${FILE%.gz}",
        "date +day-%d",
        "printf %s x",
        "clean --above 80%",
        "clean --above 80% >/dev/null",
    ] {
        let text = format!("@daily {command}");
        assert!(
            ["", "--dialect cron"].iter().all(|flags| warnings(flags, &text).contains("--literal-percent")),
            "{command}"
        );
        assert_eq!(first_job("--literal-percent", &text).command, command);
    }
}

#[test]
fn correct_crontab_lines_get_no_warning() {
    for command in [
        r#"cat - "it's (so"%Joe,%%hello"#,
        r"date +\%F >/dev/null 2>&1 # 100% sure",
        "test -x /no/program && /no/program",
        "cd /app && ./report &>/dev/null",
        "$HOME/report; (echo 'a; b')",
    ] {
        assert_eq!(warnings("--check", &format!("*/5 3 * * 0-6 {command}")), "", "{command}");
    }
}

#[test]
fn an_error_names_its_line_and_its_cause() {
    for (text, line, cause) in [
        ("\n0 25 * * * x", 2, "the hour is \"25\", but must be from 0 to 23"),
        ("0 2 * * *", 1, "five fields and a command"),
        ("0 2 * * backup s3cr3t", 1, "the day of the week is \"backup\""),
        ("0 2 * * PASSWORD=s3cr3t backup", 1, "five fields and a command"),
        ("# name: a\n#@daily x\n@hourly x", 3, "the comment in line 1"),
        ("@reboot x", 1, "@reboot is not supported"),
        ("@daily root x\n@daily /bin/x", 1, "add --system, or remove `root`"),
        ("@daily stranger cd /s3cr3t", 1, "the user \"stranger\" is not in /etc/passwd"),
        ("0 * * * * * * x", 1, "add --dialect supercronic"),
        ("0 0 1 1 * 2030 x", 1, "too many fields"),
        ("0 0 0 * * sunday x", 1, "too many fields"),
        ("@daily nobody cd /app; true\n@daily /bin/x", 1, "looks like a user name"),
        ("@daily * x", 1, "too many fields"),
        ("@daily -q x", 1, "remove any flag"),
        ("0 22-3 * * * x", 1, "add --dialect busybox"),
        ("@daily x \\\n s3cr3t", 2, "add --dialect busybox"),
        ("# polylock: --catch-up 0\n@daily x", 1, "expected options"),
        ("CRON_TZ=Europe/Berln\n@daily x", 1, "Europe/Berln"),
        ("# name: a\n@daily x\n# name: a\n@daily y", 4, "another job has the name \"a\""),
        ("@daily x\n# name: a\n\n", 2, "no job follows"),
        ("# polylock: --attempts 0\n@daily x", 1, "expected options"),
        ("@daily \u{fffd}", 1, "UTF-8"),
    ] {
        let (number, why) = jobs(text).unwrap_err();
        assert!(number == line && why.contains(cause) && !why.contains("s3cr3t"), "{text}: {number}: {why}");
    }
}

#[test]
fn a_name_that_shows_a_secret_stays_and_gets_a_warning() {
    for value in [r"p\&s3cr3t", r"p\;s3cr3t", r"p\ s3cr3t", "$(echo s3cr3t | base64 -d)", "`printf s3cr3t`"] {
        let line = format!("@daily cd / && MYSQL_PWD={value} true");
        let warning = warnings("", &line);
        assert!(first_job("", &line).name.starts_with("s3cr3t-"), "{line}");
        assert!(warning.contains("1: the job's name") && !warning.contains("s3cr3t"), "{line}: {warning}");
        assert_eq!(warnings("", &format!("# name: dump\n{line}")), "");
    }
    for command in [
        "P=$(cat /run/secrets/db) true",
        "P='a\\ b' true",
        r"cd /my\ files && true",
        "D=`date` true",
        "APP=echo true",
    ] {
        assert_eq!(warnings("", &format!("@daily {command}")), "", "{command}");
    }
}
