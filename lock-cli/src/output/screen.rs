//! Fits text into a terminal. A pipe or a file gets whole lines, so that grep and awk see each record on a single line.

use std::io;

use textwrap::{Options, WordSeparator, WordSplitter, core::Word};

/// The width of the help, and of a terminal that does not report its size.
pub(crate) const COLUMNS: usize = 80;

/// Returns the width of standard output, which is unlimited unless it is a terminal.
pub(crate) fn width() -> usize {
    match rustix::termios::tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col == 0 => COLUMNS,
        Ok(size) => size.ws_col.into(),
        Err(_) => usize::MAX,
    }
}

/// Breaks a line at spaces, and indents the following lines by `indent`.
///
/// A word that is too long stays whole, and so does a command in backticks, because people copy it.
pub(crate) fn wrap(line: &str, width: usize, indent: usize) -> String {
    let indent = " ".repeat(indent);
    let options = Options::new(width).subsequent_indent(&indent).word_separator(WordSeparator::Custom(words));
    textwrap::fill(line, options.word_splitter(WordSplitter::NoHyphenation).break_words(false))
}

fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let (mut is_in_command, mut has_begun, mut rest) = (false, false, line);
    let is_end = move |c: char| {
        rest = &rest[c.len_utf8()..];
        (is_in_command, has_begun) = (is_in_command ^ (c == '`'), has_begun || c != ' ');
        c == ' ' && has_begun && !is_in_command && !rest.starts_with(' ')
    };
    Box::new(line.split_inclusive(is_end).map(Word::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_broken_between_words_and_outside_of_commands() {
        assert_eq!(wrap("  64   äöü two  three", 14, 7), "  64   äöü two\n       three");
        assert_eq!(wrap("so run `chmod 700 /a`, then go", 18, 2), "so run\n  `chmod 700 /a`,\n  then go");
        assert_eq!(wrap("  unbreakable", 5, 4), "  unbreakable");
        assert_eq!(wrap(" a  b ", usize::MAX, 2), " a  b");
    }
}
