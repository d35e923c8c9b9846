use std::path::PathBuf;

use crate::{Result, backend::Url};

/// The TLS settings of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tls {
    /// The TLS mode, or `None` for the backend's default.
    pub mode: Option<TlsMode>,
    /// A PEM file with the certificates to trust instead of the system's certificates. The URL option is `ca`.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key. In a URL, use `cert` and `key`.
    pub client: Option<ClientCertificate>,
}

/// How a connection is protected, from the weakest to the strongest. In a URL, use `tls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum TlsMode {
    /// No TLS. In a URL, use `off`.
    Off,
    /// Like `Encrypt` if the server offers TLS, else like `Off`. Only SQL servers support this negotiation.
    Prefer,
    /// TLS with any certificate. It protects against eavesdropping, not against a fake server. In a URL, use `encrypt`.
    Encrypt,
    /// The certificate must be trusted, but the host name is not checked. In a URL, use `verify-ca`.
    VerifyCa,
    /// The certificate must be trusted, and name the host. In a URL, use `verify`.
    Verify,
}

/// The PEM files of a client's certificate and its private key. Both may be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The private key, without a passphrase.
    pub key: PathBuf,
}

/// The names that a client library uses for TLS options in URLs, such as libpq's `sslmode` and `sslrootcert`.
#[derive(Clone, Copy, Debug)]
pub struct TlsSpelling {
    /// The name of the option that selects the mode.
    pub mode: &'static str,
    /// The accepted values, ignoring case. Error messages suggest the first value of each mode.
    pub modes: &'static [(&'static str, TlsMode)],
    /// The name of the option for [`Tls::ca`].
    pub ca: &'static str,
    /// The name of the option for the client's certificate.
    pub cert: &'static str,
    /// The name of the option for the client's key.
    pub key: &'static str,
}

impl TlsSpelling {
    /// polylock's own names for the TLS options. Every backend that supports TLS accepts them.
    pub const OWN: Self = Self {
        mode: "tls",
        modes: &[
            ("verify", TlsMode::Verify),
            ("verify-ca", TlsMode::VerifyCa),
            ("encrypt", TlsMode::Encrypt),
            ("off", TlsMode::Off),
            ("true", TlsMode::Verify),
            ("skip-verify", TlsMode::Encrypt),
            ("false", TlsMode::Off),
        ],
        ca: "ca",
        cert: "cert",
        key: "key",
    };

    /// Returns the option value that selects `mode`, or `None` if there is no such value.
    pub(super) fn value(&self, mode: TlsMode) -> Option<&'static str> {
        self.modes.iter().find(|(_, its)| *its == mode).map(|(value, _)| *value)
    }

    fn take_mode(&self, url: &mut Url) -> Result<Option<TlsMode>> {
        let Some(text) = url.take_option(self.mode) else { return Ok(None) };
        let found = self.modes.iter().find(|(value, _)| value.eq_ignore_ascii_case(&text));
        found.map(|(_, mode)| Some(*mode)).ok_or_else(|| {
            let usual = self.modes.iter().filter(|(value, mode)| self.value(*mode) == Some(value));
            let values: Vec<_> = usual.map(|(value, _)| *value).collect();
            url.invalid(&format!("`{}` must be one of {}", self.mode, values.join(", ")))
        })
    }
}

impl Tls {
    /// Reads the TLS settings in any of these spellings, and removes their options from the URL.
    pub(super) fn take(url: &mut Url, spellings: &[TlsSpelling]) -> Result<Self> {
        let mut file = |option: fn(&TlsSpelling) -> &'static str| {
            let given = spellings.iter().map(option).filter_map(|key| Some((key, url.take_option(key)?)));
            agree(given.collect(), url).map(|file| file.filter(|file| !file.is_empty()).map(PathBuf::from))
        };
        let (ca, certificate, key) = (file(|s| s.ca)?, file(|s| s.cert)?, file(|s| s.key)?);
        let client = match (certificate, key) {
            (None, None) => None,
            (Some(certificate), key) => {
                Some(ClientCertificate { key: key.unwrap_or_else(|| certificate.clone()), certificate })
            }
            (None, Some(_)) => return Err(url.invalid("it names a client key, but not its certificate")),
        };
        let mut modes = Vec::new();
        for spelling in spellings {
            modes.extend(spelling.take_mode(url)?.map(|mode| (spelling.mode, mode)));
        }
        Ok(Self { mode: agree(modes, url)?, ca, client })
    }
}

/// Returns the value of a setting that may be given under several names, or an error if the values differ.
fn agree<T: PartialEq>(mut given: Vec<(&str, T)>, url: &Url) -> Result<Option<T>> {
    let Some((key, value)) = given.pop() else { return Ok(None) };
    match given.iter().find(|(_, other)| *other != value) {
        Some((other, _)) => Err(url.invalid(&format!("`{other}` and `{key}` contradict each other"))),
        None => Ok(Some(value)),
    }
}
