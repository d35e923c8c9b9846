//! The reference of flags agrees with the help that clap generates. `cargo xtask docs` writes it.

use std::{collections::HashSet, env, fs, path::Path};

use crate::support::{polylock, text};

const INTRODUCTION: &str = "\
# Commands and flags

<!-- `cargo xtask docs` generates this page from the definitions in lock-cli/src/args/. -->

This page shows the `--help` of every subcommand. For an introduction, read the guides to [the command](../command.md),
[scheduled jobs](../jobs.md) and [crontabs](../cron.md). The [glossary](../concepts.md#glossary) explains the terms.

A `DURATION` is a number of seconds, a text such as `500ms`, `1h 30m` or `1D`, or `hourly`, `daily` or `weekly`.

The flags for logging, and `--url`, `--url-file` and `--local`, are explained only where they first appear.
";

#[test]
fn the_reference_of_flags_agrees_with_the_help() {
    let overview = section(&[]);
    let listed = overview.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    let sections: String = listed
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|command| !["", "help"].contains(command))
        .map(|command| section(&[command]))
        .collect();
    assert!(sections.contains("## polylock run\n"), "{overview}");
    let wanted = format!("{INTRODUCTION}{overview}{}", without_repeats(&sections));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/flags.md");
    if env::var_os("POLYLOCK_BLESS").is_some() {
        fs::write(&file, &wanted).unwrap();
    }
    let found = fs::read_to_string(&file).unwrap_or_default();
    assert!(found == wanted, "docs/reference/flags.md is out of date; `cargo xtask docs` writes it");
}

/// Removes the flags for logging, which the overview has, and shortens repeats of other shared flags to their names.
fn without_repeats(sections: &str) -> String {
    let (mut page, mut seen) = (String::new(), HashSet::new());
    let lines: Vec<_> = sections.split_inclusive('\n').collect();
    for entry in lines.chunk_by(|_, next| *next == "\n" || next.starts_with("          ")) {
        match entry[0].split_whitespace().next() {
            Some("Logging:" | "-v," | "--log-format") => {}
            Some("--url" | "--url-file" | "--local" | "-h,") if !seen.insert(entry) => page += entry[0],
            _ => page += &entry.concat(),
        }
    }
    page.replace("\n\n```\n", "\n```\n")
}

fn section(command: &[&str]) -> String {
    let output = polylock().args(command).arg("--help").env("COLUMNS", "80").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let help: Vec<_> = text(&output.stdout).lines().map(str::trim_end).collect();
    let title = format!("polylock {}", command.join(" "));
    format!("\n## {}\n\n```text\n{}\n```\n", title.trim_end(), help.join("\n"))
}
