use std::time::Duration;

/// The command-line options of a soak: `--soak 30m --seed 7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(super) length: Duration,
    /// The seed of the first round. Each further round adds one.
    pub(super) seed: u64,
}

impl Settings {
    /// Parses the arguments. Returns `None` if they do not ask for a soak.
    ///
    /// # Errors
    ///
    /// Returns a message if a value is missing or invalid.
    pub(crate) fn from_arguments(arguments: &[String]) -> Result<Option<Self>, String> {
        let value = |option: &str| {
            let at = arguments.iter().position(|argument| argument == option)?;
            Some(arguments.get(at + 1).ok_or_else(|| format!("{option} needs a value")))
        };
        let Some(length) = value("--soak") else { return Ok(None) };
        let length = humantime::parse_duration(length?).map_err(|error| format!("--soak: {error}"))?;
        let seed = match value("--seed") {
            Some(seed) => seed?.parse().map_err(|error| format!("--seed: {error}"))?,
            None => fastrand::u64(0..1_000_000_000),
        };
        Ok(Some(Self { length, seed }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Option<Settings>, String> {
        Settings::from_arguments(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_command_line_says_how_long_and_which() {
        let length = Duration::from_secs(1800);
        assert_eq!(read("program --soak 30m --seed 7"), Ok(Some(Settings { length, seed: 7 })));
        assert_eq!(read("program --soak 30m").unwrap().unwrap().length, length);
        assert_eq!(read("program --list"), Ok(None));
        for wrong in ["--soak", "--soak long", "--soak 1s --seed", "--soak 1s --seed x"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
