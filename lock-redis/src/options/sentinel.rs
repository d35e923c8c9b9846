use std::{fmt, path::Path};

use lock_core::{
    Error, Result,
    backend::{Address, Login, Password, TlsMode, Url},
};

use crate::url::take_once;

const PORT: u16 = 26379;

/// The sentinels that know which server is the primary, and how to connect to them.
///
/// ```
/// # use lock_redis::{RedisOptions, SentinelOptions};
/// # fn main() -> lock_core::Result<()> {
/// let sentinels = SentinelOptions::new("mymaster", ["s1", "s2", "s3"])?.password_file("/run/secrets/sentinel");
/// let options = RedisOptions::sentinel(sentinels).password_file("/run/secrets/redis");
/// # Ok(()) }
/// ```
///
/// The equivalent URL is
/// `redis-sentinel://s1,s2,s3/mymaster?sentinel_password_file=/run/secrets/sentinel&password_file=/run/secrets/redis`.
/// `Debug` does not show the password.
#[derive(Clone, Debug)]
pub struct SentinelOptions {
    pub(crate) primary: String,
    pub(crate) sentinels: Vec<Address>,
    pub(crate) tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Password>,
}

impl SentinelOptions {
    /// The options of a URL that only apply to sentinels.
    pub(crate) const URL_KEYS: &'static [&'static str] = &[
        "sentinel_password",
        "sentinel_password_file",
        "sentinel_tls",
        "sentinel_user",
        "sentinel_username",
    ];

    /// Creates options from the primary's name and the sentinels' addresses. Each address is `host`,
    /// `host:port` or `[IPv6]:port`. The default port is 26379.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the name or the list of sentinels is
    /// empty, or an address is not valid.
    pub fn new(
        primary: impl Into<String>,
        sentinels: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self> {
        let primary = primary.into();
        let addresses = sentinels.into_iter().map(|address| Address::parse(address.as_ref(), PORT));
        match addresses.collect::<Option<Vec<_>>>() {
            Some(sentinels) if !sentinels.is_empty() && !primary.is_empty() => {
                Ok(Self { primary, sentinels, tls: false, user: None, password: None })
            }
            _ => Err(Error::invalid_input(
                "Redis Sentinel needs the name of the primary, and each sentinel as host, host:port or \
                 [IPv6]:port",
            )),
        }
    }

    /// Takes the options for sentinels out of a URL. `tls` says whether the Redis servers use TLS.
    pub(crate) fn from_url(url: &mut Url, sentinels: &str, primary: &str, tls: bool) -> Result<Self> {
        let mut options = Self::new(primary, sentinels.split(',').map(str::trim)).map_err(|_| {
            let form = "://host,host:port,…/NAME, where NAME is the name of the primary";
            url.invalid(&format!("expected {}{form}", url.scheme()))
        })?;
        options.tls = match url.take_option("sentinel_tls").as_deref() {
            None => tls,
            Some("on") => true,
            Some("off") => false,
            Some(_) => return Err(url.invalid("`sentinel_tls` must be `on` or `off`")),
        };
        options.user =
            take_once(url, "user of the sentinels", None, &["sentinel_user", "sentinel_username"])?;
        options.password =
            match (url.take_option("sentinel_password"), url.take_option("sentinel_password_file")) {
                (Some(_), Some(_)) => {
                    return Err(url.invalid("it has both `sentinel_password` and `sentinel_password_file`"));
                }
                (text, file) => text.map(Password::Text).or_else(|| file.map(Password::in_file)),
            };
        Ok(options)
    }

    /// Returns the login settings for the sentinels, which share the certificate settings of the Redis servers.
    pub(crate) fn login(&self, servers: &Login) -> Login {
        let mut login = servers.clone();
        (login.user, login.password) = (self.user.clone(), self.password.clone());
        login.tls.mode = Some(match servers.tls_mode() {
            _ if !self.tls => TlsMode::Off,
            TlsMode::Off => TlsMode::Verify,
            mode => mode,
        });
        login
    }

    /// Uses TLS for the sentinels, with the [certificates](crate::RedisOptions::root_certificates) of the
    /// servers. URL: `sentinel_tls`.
    #[must_use]
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Sets the ACL user of the sentinels. Default: the user `default`. URL: `sentinel_user`.
    #[must_use]
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Sets the password for the sentinels, which is separate from the servers' password. URL: `sentinel_password`.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(Password::Text(password.into()));
        self
    }

    /// Sets a file that contains the password of the sentinels. It is read for each connection. URL:
    /// `sentinel_password_file`.
    #[must_use]
    pub fn password_file(mut self, path: impl AsRef<Path>) -> Self {
        self.password = Some(Password::in_file(path));
        self
    }
}

impl fmt::Display for SentinelOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sentinels: Vec<_> = self.sentinels.iter().map(ToString::to_string).collect();
        write!(f, "{} of the sentinels {}", self.primary, sentinels.join(", "))
    }
}
