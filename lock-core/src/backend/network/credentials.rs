//! Reads the user and the password again for every new connection.

use super::last_valid::LastValid;
use crate::{
    Error, Result,
    backend::{Login, Password, Url},
};

/// The source of a client's user and password. All connections of the client share it.
#[derive(Debug)]
pub struct Credentials {
    login: Login,
    parse: fn(Url) -> Result<Login>,
    from_url_file: LastValid<Login>,
    password: LastValid<String>,
}

impl Credentials {
    /// Creates the credentials for a client. `parse` is the backend's URL parser, which is called only if the URL came
    /// from a file and the credentials in that file have changed.
    #[must_use]
    pub fn new(login: Login, parse: fn(Url) -> Result<Login>) -> Self {
        Self { login, parse, from_url_file: LastValid::default(), password: LastValid::default() }
    }

    /// Returns the user and the password for a new connection.
    ///
    /// # Errors
    ///
    /// Returns an error if the password file cannot be read, and has never been read before.
    pub async fn current(&self) -> Result<(Option<String>, Option<String>)> {
        let login = self.current_login().await;
        let password = match &login.password {
            Some(password) => Some(self.password.update(self.load(password).await)?),
            None => None,
        };
        Ok((login.user, password))
    }

    async fn current_login(&self) -> Login {
        let original = || self.login.clone();
        let Some(file) = self.login.url_file() else { return original() };
        let login = file.changed_url().await.and_then(|url| url.map_or_else(|| Ok(original()), self.parse));
        self.from_url_file.update(login).unwrap_or_else(|_| original())
    }

    async fn load(&self, password: &Password) -> Result<String> {
        let text = password.load().await?;
        match password {
            // Treat a file that has become empty as invalid, so that the last password stays in use. A shell empties a
            // file before it writes the new contents, and a pipe can be read only once.
            Password::File(path)
                if text.is_empty() && self.password.get().is_some_and(|last| !last.is_empty()) =>
            {
                Err(Error::invalid_input(format!("the password file {path:?} is empty")))
            }
            _ => Ok(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, time::Duration};

    use super::*;
    use crate::backend::config::url::follow_url_file;

    fn parse(mut url: Url) -> Result<Login> {
        let authority = url.authority()?;
        Login::new(Duration::from_secs(1)).read(&mut url, &authority, &[])
    }

    async fn current(credentials: &Credentials) -> String {
        let (user, password) = credentials.current().await.unwrap();
        format!("{}:{}", user.unwrap_or_default(), password.unwrap_or_default())
    }

    #[tokio::test]
    async fn a_missing_or_empty_password_file_leaves_the_last_password() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let url = Url::parse(&format!("acme://me@db?password_file={}", path.display())).unwrap();
        let credentials = Credentials::new(parse(url).unwrap(), parse);
        assert!(credentials.current().await.is_err());
        for (contents, expected) in [("one", "me:one"), ("", "me:one"), ("two\n", "me:two")] {
            fs::write(&path, contents).unwrap();
            assert_eq!(current(&credentials).await, expected);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(current(&credentials).await, "me:two");
    }

    #[tokio::test]
    async fn a_url_file_can_change_the_login_but_not_the_server_or_namespace() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |path: &Path| Url::parse(&fs::read_to_string(path).unwrap());
        fs::write(&file, "acme://db/a%40b?prefix=p").unwrap();
        let url = follow_url_file(read(file.path()).unwrap(), file.path(), read);
        let credentials = Credentials::new(parse(url).unwrap(), parse);
        for (contents, expected) in [
            ("acme://me:one@db/a%40b?prefix=p", "me:one"),
            ("acme://you:two@db/a%40b?prefix=p", "you:two"),
            ("acme://me:thr", "you:two"),
            ("", "you:two"),
            ("acme://me:three@other/a%40b?prefix=p", "you:two"),
            ("acme://me:three@db/other%40b?prefix=p", "you:two"),
            ("acme://me:three@db/a%40b?prefix=other", "you:two"),
            ("acme://db/a%40b?prefix=p", ":"),
        ] {
            fs::write(&file, contents).unwrap();
            assert_eq!(current(&credentials).await, expected, "{contents}");
        }
    }
}
