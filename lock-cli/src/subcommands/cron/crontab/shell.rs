//! Just enough of the shell's syntax to recognise mistakes in a command. Nothing here changes or executes it.

/// A command line, divided at the operators that are outside of quotes and brackets.
#[derive(Default)]
pub(super) struct Script<'a> {
    /// The words of each command, with their quotes.
    commands: Vec<Vec<&'a str>>,
    /// The operator after each command but the last, such as `;` or `||`.
    operators: Vec<&'a str>,
    /// Whether a quote or a bracket is left open.
    pub(super) is_unfinished: bool,
    pub(super) ends_in_comment: bool,
}

impl<'a> Script<'a> {
    pub(super) fn scan(text: &'a str) -> Self {
        let (mut script, mut words, mut start) = (Self::default(), Vec::new(), 0);
        // A stack of the closing characters for the open quotes and brackets.
        let mut open = Vec::new();
        let mut characters = text.char_indices();
        while let Some((index, character)) = characters.next() {
            let follows = |marks: &[char]| text[..index].ends_with(marks);
            match (open.last().copied(), character) {
                (Some(closing), _) if closing == character => _ = open.pop(),
                (Some('\''), _) => {}
                (_, '\\') => _ = characters.next(),
                (_, '{') if follows(&['$']) => open.push('}'),
                (Some('"'), '\'' | '(') if character == '\'' || !follows(&['$']) => {}
                (_, '(') => open.push(')'),
                (_, '\'' | '"' | '`') => open.push(character),
                (None, '#') if index == start => {
                    (script.ends_in_comment, start) = (true, text.len());
                    break;
                }
                (None, '&' | '|') if follows(&['<', '>']) => {}
                (None, ' ' | '\t' | ';' | '&' | '|') => {
                    words.extend(Some(&text[start..index]).filter(|word| !word.is_empty()));
                    start = index + 1;
                    if !character.is_whitespace() {
                        if text[start..].starts_with(character) {
                            characters.next();
                            start += 1;
                        }
                        script.operators.push(&text[index..start]);
                        script.commands.push(std::mem::take(&mut words));
                    }
                }
                _ => {}
            }
        }
        words.extend(Some(&text[start..]).filter(|word| !word.is_empty()));
        script.commands.push(words);
        Self { is_unfinished: !open.is_empty(), ..script }
    }

    /// Returns the first word of each command, after its assignments.
    pub(super) fn programs(&self) -> impl Iterator<Item = &'a str> {
        self.commands
            .iter()
            .filter_map(|words| words.iter().copied().find(|word| !word.contains('=') && *word != "exec"))
    }

    /// Returns `true` if the line reacts to a failure of its first command, as `a || b` and `a; b $?` do.
    pub(super) fn handles_first_failure(&self) -> bool {
        let end = self.operators.iter().position(|operator| *operator == ";").unwrap_or(self.operators.len());
        let reads_status =
            |word: &&str| ["$?", "${?}", "PIPESTATUS"].iter().any(|status| word.contains(status));
        self.operators[..end].contains(&"||")
            || self.commands.get(end + 1).is_some_and(|words| words.iter().any(reads_status))
    }

    /// Returns the last word of the last command, or `None` if the line ends with an operator.
    pub(super) fn last_word(&self) -> Option<&'a str> {
        self.commands.last()?.last().copied()
    }
}

pub(super) fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}
