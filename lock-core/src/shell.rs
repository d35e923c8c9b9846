//! Quoting for the shell commands that polylock runs or suggests.

/// Quotes text so that a POSIX shell reads it as one literal word.
#[must_use]
pub fn shell_quoted(text: &str) -> String {
    // Quoting fails only for a NUL, which no command line can contain.
    shlex::try_quote(text).unwrap_or_default().into()
}
