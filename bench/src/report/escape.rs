//! Makes text from servers and libraries safe to show.

/// Escapes text for use in an element or an attribute.
pub(crate) fn xml(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Escapes text so that it is not read as markup.
pub(crate) fn markdown(text: &str) -> String {
    let mut escaped = String::new();
    for symbol in printable(text).chars() {
        if r"\`*_[]<>|~&$".contains(symbol) {
            escaped.push('\\');
        }
        escaped.push(symbol);
    }
    escaped
}

/// Puts text from servers and libraries on one line. Escapes characters that would control a terminal, change
/// the reading direction or break XML.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for symbol in text.trim().replace(['\n', '\t'], " ").chars() {
        match symbol {
            '\u{200e}'
            | '\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                line.extend(symbol.escape_unicode());
            }
            control if control.is_control() => line.extend(control.escape_unicode()),
            plain => line.push(plain),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(super::printable("a\u{1b}[31m\nb\u{202e}c\0"), r"a\u{1b}[31m b\u{202e}c\u{0}");
    }
}
