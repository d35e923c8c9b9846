use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use super::files::{load_limited, read_limited};
use crate::{Error, Result};

/// The maximum size of a password file in bytes. The access tokens of cloud services take a few thousand bytes.
const MAX_FILE: u64 = 64 * 1024;

/// A password, or the file that contains it. `Debug` shows neither.
#[derive(Clone)]
pub enum Password {
    /// The password.
    Text(String),
    /// A file that contains the password. A trailing newline is ignored.
    File(PathBuf),
}

/// Replaces an error's message with `text` if the error contains the password, because some servers echo their input.
///
/// Use this only for errors that quote the server. If the password is an ordinary word, other messages may contain it
/// by chance.
#[must_use]
pub fn hide_password(error: Error, password: Option<&str>, text: &str) -> Error {
    let shown = format!("{error} {error:?}");
    let repeats = password.is_some_and(|password| !password.is_empty() && shown.contains(password));
    if repeats { Error::new(error.kind(), text) } else { error }
}

impl Password {
    /// Returns the password. If the password is in a file, this reads the file and removes any trailing newline.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the file cannot be read, or is larger
    /// than 64 KiB.
    pub fn read(&self) -> Result<String> {
        match self {
            Self::Text(password) => Ok(password.clone()),
            Self::File(path) => password_in(path, read_limited(path, MAX_FILE)),
        }
    }

    /// Like [`read`](Self::read), but does not block the thread. Use it when a backend connects.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read).
    pub async fn load(&self) -> Result<String> {
        match self {
            Self::Text(password) => Ok(password.clone()),
            Self::File(path) => password_in(path, load_limited(path, MAX_FILE).await),
        }
    }

    /// Creates a password that is read from this file whenever it is needed.
    #[must_use]
    pub fn in_file(path: impl AsRef<Path>) -> Self {
        Self::File(path.as_ref().into())
    }
}

fn password_in(path: &Path, contents: io::Result<Vec<u8>>) -> Result<String> {
    let text = contents.and_then(|bytes| io::read_to_string(&*bytes));
    let text = text.map_err(|e| {
        Error::invalid_input(format!("cannot read the password file {path:?}")).with_source(e)
    })?;
    // Strip the byte order mark that some Windows editors put at the start of a file.
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::ErrorKind;

    #[test]
    fn an_error_that_repeats_the_password_is_hidden() {
        let denied = || Error::new(ErrorKind::Denied, "no s3cr3t here");
        let hidden = hide_password(denied(), Some("s3cr3t"), "refused");
        assert!(!format!("{hidden} {hidden:?}").contains("s3cr3t"));
        assert_eq!(hidden.kind(), ErrorKind::Denied);
        // An empty password is a substring of every message, so it must not count as a match.
        assert_eq!(hide_password(denied(), Some(""), "refused").to_string(), denied().to_string());
    }

    #[test]
    fn a_password_file_ends_before_its_line_end() {
        let path = std::env::temp_dir().join(format!("lock-core-password-{}", std::process::id()));
        fs::write(&path, "\u{feff}s3cr3t \r\n").unwrap();
        assert_eq!(Password::in_file(&path).read().unwrap(), "s3cr3t ");
        fs::remove_file(&path).unwrap();
        assert!(
            Password::in_file(&path)
                .read()
                .unwrap_err()
                .to_string()
                .contains("cannot read the password file")
        );
    }

    #[test]
    fn a_password_file_without_an_end_is_refused() {
        let error = Password::in_file("/dev/zero").read().unwrap_err();
        assert!(format!("{error:?}").contains("larger than 64 KiB"), "{error:?}");
    }
}
