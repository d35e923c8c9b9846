//! Quoting for the shell commands that polylock runs or suggests.

/// Quotes text so that a POSIX shell reads it as one literal word.
#[must_use]
pub fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
