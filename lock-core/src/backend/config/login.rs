use std::{fmt, sync::Arc, time::Duration};

use super::url::UrlFile;
use crate::{
    Error, Result,
    backend::{Authority, MaskedUrl, Password, Tls, TlsMode, TlsSpelling, Url},
};

/// The credentials, TLS settings and timeout for connecting to a server.
///
/// `Debug` shows no password.
///
/// ```
/// # use std::time::Duration;
/// # use lock_core::backend::{Address, Login, TlsMode, Url};
/// # fn main() -> lock_core::Result<()> {
/// let mut url = Url::parse("acme://me@one,two:7001?password_file=/run/secrets/acme&tls=verify")?;
/// let authority = url.authority()?;
/// let servers = Address::parse_list(&authority.servers, 7000);
/// let login = Login::new(Duration::from_secs(1)).read(&mut url, &authority, &[])?;
/// url.deny_unknown_options(Login::URL_KEYS)?;
/// assert_eq!((login.user.as_deref(), login.tls.mode), (Some("me"), Some(TlsMode::Verify)));
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Login {
    /// The user to log in as.
    pub user: Option<String>,
    /// The user's password, from either the URL's `user:password@` or its option `password_file`.
    pub password: Option<Password>,
    /// The TLS settings.
    pub tls: Tls,
    /// The timeout for each step of connecting. The URL option is `connect_timeout`, where 0 selects the default.
    pub connect_timeout: Duration,
    /// The URL that these settings came from, with its secrets masked.
    url: Option<MaskedUrl>,
    /// The accepted names of the TLS options. Error messages suggest the first spelling that can express the mode.
    spellings: Vec<TlsSpelling>,
    /// The plain and the secure scheme, such as `redis` and `rediss`, if the scheme selects TLS.
    schemes: Option<[String; 2]>,
    /// The backend's default for `connect_timeout`, unless the URL has set that option.
    default_connect_timeout: Option<Duration>,
    url_file: Option<Arc<UrlFile>>,
}

impl Login {
    /// The options that [`read`](Self::read) takes from every URL.
    pub const URL_KEYS: &'static [&'static str] =
        &["ca", "cert", "connect_timeout", "key", "password_file", "tls"];

    /// Creates a login without credentials or TLS settings.
    #[must_use]
    pub fn new(connect_timeout: Duration) -> Self {
        let (user, password, url, schemes) = (None, None, None, None);
        Self {
            user,
            password,
            tls: Tls::default(),
            connect_timeout,
            url,
            spellings: vec![TlsSpelling::OWN],
            schemes,
            default_connect_timeout: Some(connect_timeout),
            url_file: None,
        }
    }

    /// Reads the login settings from `url`, and removes the options that it has read. The URL may name its TLS options
    /// as in any of `spellings`, or use [polylock's own names](TlsSpelling::OWN).
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if a value is not valid, or two options
    /// contradict each other.
    pub fn read(mut self, url: &mut Url, authority: &Authority, spellings: &[TlsSpelling]) -> Result<Self> {
        self.url = Some(url.masked());
        self.spellings = [spellings, &[TlsSpelling::OWN]].concat();
        self.user.clone_from(&authority.user);
        self.password = url.take_password(authority.password.clone())?;
        self.tls = Tls::take(url, &self.spellings)?;
        if let Some(timeout) = url.take_duration("connect_timeout")?.filter(|timeout| !timeout.is_zero()) {
            self.connect_timeout = timeout;
            self.default_connect_timeout = None;
        }
        self.url_file = url.file.clone().or(self.url_file);
        Ok(self)
    }

    /// Returns `connect_timeout` if the user has set it.
    pub(crate) fn explicit_connect_timeout(&self) -> Option<Duration> {
        Some(self.connect_timeout).filter(|timeout| Some(*timeout) != self.default_connect_timeout)
    }

    pub(crate) fn url_file(&self) -> Option<&UrlFile> {
        self.url_file.as_deref()
    }

    /// Lets the URL's scheme enable TLS, as `rediss` does for `redis`. Call it after [`read`](Self::read).
    ///
    /// With the `secure` scheme, the client verifies the server unless a URL option selects another mode. With the
    /// `plain` scheme, a URL option can still enable TLS.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if an option turns off the TLS of the
    /// scheme.
    pub fn with_schemes(mut self, url: &Url, plain: &str, secure: &str) -> Result<Self> {
        self.schemes = Some([plain.into(), secure.into()]);
        if url.scheme() == secure && *self.tls.mode.get_or_insert(TlsMode::Verify) == TlsMode::Off {
            let advice = self.advice(TlsMode::Off);
            return Err(url.invalid(&format!(
                "its scheme requires TLS, but an option disables it. Without TLS, {advice}"
            )));
        }
        Ok(self)
    }

    /// Returns the TLS mode, or [`TlsMode::Off`] if none was chosen.
    #[must_use]
    pub fn tls_mode(&self) -> TlsMode {
        self.tls.mode.unwrap_or(TlsMode::Off)
    }

    /// Checks that no certificate is named for a connection that would not use it.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if a certificate would be ignored. The
    /// message suggests a corrected URL.
    pub fn deny_unused_certificates(&self, mode: TlsMode) -> Result<()> {
        let problem = match (mode, &self.tls) {
            (TlsMode::Off, Tls { ca: Some(_), .. } | Tls { client: Some(_), .. }) => "certificates need TLS",
            (TlsMode::Prefer | TlsMode::Encrypt, Tls { ca: Some(_), .. }) => {
                "a `ca` has no effect without verification"
            }
            _ => return Ok(()),
        };
        Err(Error::invalid_input(format!("{problem}; {}", self.advice(TlsMode::Verify))))
    }

    /// Returns the URL that these settings came from, with its secrets masked.
    #[must_use]
    pub fn url(&self) -> Option<MaskedUrl> {
        self.url.clone()
    }

    /// Returns advice on selecting a TLS mode, such as `use postgres://me:***@db/app?sslmode=disable`.
    #[must_use]
    pub fn advice(&self, mode: TlsMode) -> String {
        let (key, value) = self.option_for(mode);
        let Some(url) = self.url() else { return format!("set {key}={value}") };
        let mut url = self.without(url, |s| s.mode);
        if mode < TlsMode::VerifyCa {
            url = self.without(url, |s| s.ca);
        }
        if mode == TlsMode::Off {
            url = self.without(self.without(url, |s| s.cert), |s| s.key);
        }
        let url = match (&self.schemes, mode) {
            (Some([plain, _]), TlsMode::Off) => url.with_scheme(plain),
            (Some([_, secure]), TlsMode::Verify) => url.with_scheme(secure),
            (Some([_, secure]), _) => url.with_scheme(secure).with(key, value),
            (None, _) => url.with(key, value),
        };
        format!("use {url}")
    }

    /// Returns advice on trusting another certificate authority, for an error message.
    #[must_use]
    pub fn advice_for_ca(&self) -> String {
        self.advice_for_files(&[(|s| s.ca, "/path/to/ca.pem")])
    }

    /// Returns advice on sending a client certificate, for an error message.
    #[must_use]
    pub fn advice_for_client_certificate(&self) -> String {
        self.advice_for_files(&[(|s| s.cert, "/path/to/client.pem"), (|s| s.key, "/path/to/client.key")])
    }

    fn advice_for_files(&self, files: &[(Key, &str)]) -> String {
        let spelling = self.spellings.first().unwrap_or(&TlsSpelling::OWN);
        let Some(url) = self.url() else {
            let options: Vec<_> =
                files.iter().map(|(key, file)| format!("{}={file}", key(spelling))).collect();
            return format!("set {}", options.join(" and "));
        };
        let url =
            files.iter().fold(url, |url, (key, file)| self.without(url, *key).with(key(spelling), file));
        format!("use {url}")
    }

    fn option_for(&self, mode: TlsMode) -> (&'static str, &'static str) {
        let mut options = self.spellings.iter().filter_map(|s| Some((s.mode, s.value(mode)?)));
        options.next().unwrap_or(("tls", "encrypt"))
    }

    /// Removes a TLS option from `url`, under every name that the backend accepts for that option.
    fn without(&self, url: MaskedUrl, key: Key) -> MaskedUrl {
        url.without(&self.spellings.iter().map(key).collect::<Vec<_>>())
    }
}

/// Shows only the public fields, and omits the details of the URL that they were read from.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .field("password", &self.password)
            .field("tls", &self.tls)
            .field("connect_timeout", &self.connect_timeout)
            .finish_non_exhaustive()
    }
}

/// A function that selects one option name from a [`TlsSpelling`].
type Key = fn(&TlsSpelling) -> &'static str;

#[cfg(test)]
mod tests {

    use super::*;

    const LIBPQ: TlsSpelling = TlsSpelling {
        mode: "sslmode",
        modes: &[("disable", TlsMode::Off), ("verify-full", TlsMode::Verify)],
        ca: "sslrootcert",
        cert: "sslcert",
        key: "sslkey",
    };

    fn read(url: &str) -> Result<Login> {
        let mut url = Url::parse(url)?;
        let authority = url.authority()?;
        let login = Login::new(Duration::from_secs(1)).read(&mut url, &authority, &[LIBPQ])?;
        url.deny_unknown_options(&[])?;
        if url.scheme().starts_with("etcd") { login.with_schemes(&url, "etcd", "etcds") } else { Ok(login) }
    }

    #[test]
    fn spellings_mean_the_same_and_must_agree() {
        let own = read("pg://h?tls=verify&ca=/ca&cert=/c&key=/k").unwrap().tls;
        assert_eq!(
            own,
            read("pg://h?sslmode=VERIFY-FULL&sslrootcert=/ca&sslcert=/c&sslkey=/k&tls=verify").unwrap().tls
        );
        for (url, text) in [
            ("pg://h?tls=verify&sslmode=disable", "`sslmode` and `tls` contradict"),
            ("pg://h?ca=/a&sslrootcert=/b", "`sslrootcert` and `ca` contradict"),
            ("pg://h?tls=maybe", "`tls` must be one of verify, verify-ca, encrypt, off"),
            ("pg://h?key=/k", "not its certificate"),
            ("etcds://h?tls=off", "use etcd://h"),
        ] {
            let error = read(url).unwrap_err().to_string();
            assert!(error.contains(text), "{url}: {error}");
        }
    }

    #[test]
    fn only_an_ambiguous_url_is_refused() {
        for (url, is_ambiguous) in [
            ("etcd://me:p@ss/word@host", true),
            ("etcd://me:1234/word@host", true),
            ("etcd://me:p@ss%2Fword@host", false),
            ("etcd://me:p@ss/word%40host", false),
            ("etcd://me:pass/word@host", false),
            ("etcd://ss/word@host", false),
        ] {
            let error = read(url).err().map(|error| error.to_string());
            assert_eq!(error.is_some(), is_ambiguous, "{url}");
            assert!(error.is_none_or(|error| error.contains("%2F") && !error.contains("word@")), "{url}");
        }
    }

    #[test]
    fn advice_is_the_whole_url_without_its_password() {
        let login = read("pg://me:s3cr3t@h/a?tls=verify&ca=/ca&connect_timeout=10").unwrap();
        assert_eq!(login.connect_timeout, Duration::from_secs(10));
        assert_eq!(login.advice(TlsMode::Off), "use pg://me:***@h/a?connect_timeout=10&sslmode=disable");
        assert_eq!(
            login.advice_for_ca(),
            "use pg://me:***@h/a?tls=verify&connect_timeout=10&sslrootcert=/path/to/ca.pem"
        );
        assert!(!format!("{login:?}").contains("s3cr3t"));
        let login = read("etcd://h?ca=/ca").unwrap();
        let error = login.deny_unused_certificates(login.tls_mode()).unwrap_err();
        assert_eq!(error.to_string(), "certificates need TLS; use etcds://h?ca=/ca");
        assert_eq!(login.advice(TlsMode::Encrypt), "use etcds://h?tls=encrypt");
    }
}
