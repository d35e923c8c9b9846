//! Reads the URL options of other Redis clients: redis-py, Celery, Django, ioredis, go-redis and redis-rs.

pub(crate) mod scheme;

use lock_core::{
    Result,
    backend::{Authority, Login, TlsMode, TlsSpelling, Url},
};

use self::scheme::{Scheme, Topology};

/// The options that select a database, as an alternative to the path.
pub(crate) const DATABASE_KEYS: &[&str] = &["db", "virtual_host"];

/// The advice for a cluster's URL that selects another database. Valkey 9 has such databases, but Redis does not.
pub(crate) const ONLY_DATABASE_0: &str = "in a cluster, polylock uses only the database 0; to keep these locks \
     apart from others, set the option `prefix`";

/// Options for pools, retries and text encodings. Ignoring them is safe, because they do not affect security.
const IGNORED: &[&str] = &[
    "abortConnect",
    "client_class",
    "client_name",
    "conn_max_idle_time",
    "conn_max_lifetime",
    "decode_responses",
    "encoding",
    "encoding_errors",
    "family",
    "health_check_interval",
    "lib_name",
    "lib_version",
    "max_connections",
    "max_idle_conns",
    "max_retries",
    "min_idle_conns",
    "pool_size",
    "pool_timeout",
    "read_timeout",
    "retry_on_error",
    "retry_on_timeout",
    "socket_keepalive",
    "socket_read_size",
    "socket_timeout",
    "timeout",
    "write_timeout",
];

/// Security options that polylock cannot apply, each with advice on what to do instead.
const REFUSED: &[(&str, &str)] = &[
    ("ssl_ca_data", "write the certificates to a file, and name it in `ca`"),
    ("ssl_ca_path", "join the certificates in one file, and name it in `ca`"),
    ("ssl_ciphers", "limit the ciphers on the server, with `tls-ciphers`"),
    ("ssl_password", "remove the passphrase of the key with `openssl pkey`"),
];

/// Python's names for the TLS versions up to 1.2, which is the oldest version that polylock uses.
const UP_TO_TLS_1_2: &[&str] = &["769", "770", "771", "TLSv1", "TLSv1_1", "TLSv1_2"];

/// The accepted names of the TLS options. Error messages recommend the first spelling.
const SPELLINGS: &[TlsSpelling] = &[
    TlsSpelling::OWN,
    TlsSpelling {
        mode: "ssl_cert_reqs",
        modes: &[
            ("required", TlsMode::Verify),
            ("none", TlsMode::Encrypt),
            // `optional` is the same as `required`, because a server always sends a certificate.
            ("optional", TlsMode::Verify),
            ("CERT_REQUIRED", TlsMode::Verify),
            ("CERT_OPTIONAL", TlsMode::Verify),
            ("CERT_NONE", TlsMode::Encrypt),
        ],
        ca: "ssl_ca_certs",
        cert: "ssl_certfile",
        key: "ssl_keyfile",
    },
    // `take_login` reads these options itself. They are listed so that an error which recommends another TLS mode
    // removes them from the suggested URL.
    TlsSpelling { mode: "ssl", modes: &[], ..TlsSpelling::OWN },
    TlsSpelling { mode: "ssl_check_hostname", modes: &[], ..TlsSpelling::OWN },
    TlsSpelling { mode: "skip_verify", modes: &[], ..TlsSpelling::OWN },
];

/// Takes the login and TLS options out of a URL, under polylock's names or the names that other Redis clients use. Also
/// removes the options that polylock ignores.
pub(super) fn take_login(
    mut login: Login,
    url: &mut Url,
    authority: &mut Authority,
    scheme: &Scheme,
) -> Result<Login> {
    remove_unused(url)?;
    authority.user = take_once(url, "user", authority.user.take(), &["user", "username"])?;
    authority.password = take_once(url, "password", authority.password.take(), &["pass", "password"])?;
    for key in ["dial_timeout", "socket_connect_timeout"] {
        if let Some(timeout) = url.take_duration(key)?.filter(|timeout| !timeout.is_zero()) {
            login.connect_timeout = timeout;
        }
    }
    let (ssl, check_hostname) = (take_flag(url, "ssl")?, take_flag(url, "ssl_check_hostname")?);
    let skip_verify = take_flag(url, "skip_verify")?;
    let is_insecure = scheme.topology == Topology::One && remove_fragment(authority);

    let mut login = login.read(url, authority, SPELLINGS)?;
    if ssl == Some(true) || url.scheme() == scheme.secure {
        let unverified = skip_verify.unwrap_or(is_insecure);
        login.tls.mode.get_or_insert(if unverified { TlsMode::Encrypt } else { TlsMode::Verify });
    }
    let mut login = login.with_schemes(url, &scheme.plain, &scheme.secure)?;
    let mode = login.tls_mode();
    let contradictions = [
        ("ssl", ssl == Some(mode == TlsMode::Off)),
        ("ssl_check_hostname", check_hostname == Some(true) && mode != TlsMode::Verify),
        ("skip_verify", skip_verify == Some(false) && mode < TlsMode::VerifyCa),
    ];
    if let Some((key, _)) = contradictions.iter().find(|(_, contradicts)| *contradicts) {
        let advice = login.advice(TlsMode::Verify);
        return Err(
            url.invalid(&format!("`{key}` contradicts its scheme or another option. For TLS, {advice}"))
        );
    }
    if check_hostname == Some(false) && mode == TlsMode::Verify {
        login.tls.mode = Some(TlsMode::VerifyCa);
    }
    Ok(login)
}

/// Removes an option that has several spellings from the URL, and returns an error if their values differ. `given` is
/// the value from another part of the URL, such as the path.
pub(super) fn take_once(
    url: &mut Url,
    what: &str,
    mut given: Option<String>,
    keys: &[&str],
) -> Result<Option<String>> {
    for key in keys {
        if let Some(value) = url.take_option(key).filter(|value| !value.is_empty())
            && given.replace(value.clone()).is_some_and(|before| before != value)
        {
            return Err(url.invalid(&format!("`{key}` contradicts the {what} given elsewhere in the URL")));
        }
    }
    Ok(given)
}

fn remove_unused(url: &mut Url) -> Result<()> {
    for key in IGNORED {
        url.take_option(key);
    }
    let refuse = |url: &Url, key: &str, instead: &str| {
        let without = url.masked().without(&[key]);
        Err(url.invalid(&format!("`{key}` is not supported; {instead}. Without it, use {without}")))
    };
    if let Some((key, instead)) = REFUSED.iter().find(|(key, _)| url.option(key).is_some()) {
        return refuse(url, key, instead);
    }
    if url.take_option("ssl_min_version").is_some_and(|version| !UP_TO_TLS_1_2.contains(&&*version)) {
        return refuse(
            url,
            "ssl_min_version",
            "to forbid TLS 1.2, set `tls-protocols TLSv1.3` on the server",
        );
    }
    for key in ["ssl_validate_ocsp", "ssl_validate_ocsp_stapled"] {
        if take_flag(url, key)? == Some(true) {
            return refuse(url, key, "polylock does not check whether a certificate was revoked");
        }
    }
    Ok(())
}

fn take_flag(url: &mut Url, key: &str) -> Result<Option<bool>> {
    match url.take_option(key).map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("") => Ok(None),
        Some("true" | "t" | "yes" | "y" | "1") => Ok(Some(true)),
        Some("false" | "f" | "no" | "n" | "0") => Ok(Some(false)),
        Some(_) => Err(url.invalid(&format!("`{key}` must be `true` or `false`"))),
    }
}

/// Removes the fragment `#insecure`, with which redis-rs disables certificate checks. Returns `false` if it is absent.
fn remove_fragment(authority: &mut Authority) -> bool {
    let last = if authority.path.is_empty() { &mut authority.servers } else { &mut authority.path };
    let Some(length) = last.strip_suffix("#insecure").map(str::len) else { return false };
    last.truncate(length);
    true
}
