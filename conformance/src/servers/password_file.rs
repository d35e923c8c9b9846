use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The file from which clients read their password. The first call to
/// [`Server::change_password`](crate::Server::change_password) creates it.
#[derive(Debug)]
pub(super) struct PasswordFile {
    path: PathBuf,
}

impl PasswordFile {
    pub(super) fn in_folder(folder: &Path) -> Self {
        Self { path: folder.join("password") }
    }

    /// Returns the password, or `None` if it was never changed.
    pub(super) fn password(&self) -> Option<String> {
        fs::read_to_string(&self.path).ok()
    }

    /// Returns the option for a URL, or `None` if the password was never changed.
    pub(super) fn url_option(&self) -> Option<String> {
        self.path.exists().then(|| format!("password_file={}", self.path.display()))
    }

    /// Calls `set_on_server` with a new password, and then writes that password to the file.
    pub(super) fn change(&self, set_on_server: impl FnOnce(&str) -> io::Result<String>) -> io::Result<()> {
        let password = fastrand::u64(..).to_string();
        set_on_server(&password)?;
        // Replace the file atomically, so that no client reads half a password.
        let next = self.path.with_extension("next");
        fs::write(&next, password)?;
        fs::rename(next, &self.path)
    }
}
