use std::{io, path::Path, process::Command};

use super::{Scratch, output_of, scratch};

const RSA: &str = "rsa:2048";
const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// Keys and certificates for tests with TLS, made by `openssl` in a folder that is removed on drop.
///
/// Each has a name, and the files `NAME.pem` and `NAME.key`.
#[derive(Debug)]
pub struct Certificates {
    folder: Scratch,
    /// The kind of key to generate, as `openssl req -newkey` takes it.
    key: &'static str,
}

impl Certificates {
    /// Creates a self-signed certificate `server` for `localhost`, which is not a certificate authority.
    ///
    /// # Errors
    ///
    /// `openssl` fails.
    pub fn self_signed() -> io::Result<Self> {
        Self::make_self_signed(RSA)
    }

    /// Uses P-256 keys, which are generated thirty times as fast as RSA keys. This is not public API.
    #[doc(hidden)]
    pub fn self_signed_p256() -> io::Result<Self> {
        Self::make_self_signed(P256)
    }

    fn make_self_signed(key: &'static str) -> io::Result<Self> {
        let certificates = Self { folder: scratch()?, key };
        certificates.make("server", &leaf("DNS:localhost"))?;
        Ok(certificates)
    }

    /// Makes an authority `ca`, and with it `server` and `client`, for `localhost`, 127.0.0.1 and 127.0.0.2.
    ///
    /// # Errors
    ///
    /// `openssl` fails.
    pub fn with_authority() -> io::Result<Self> {
        Self::make_with_authority(RSA)
    }

    /// Uses P-256 keys, which are generated thirty times as fast as RSA keys. This is not public API.
    #[doc(hidden)]
    pub fn with_authority_p256() -> io::Result<Self> {
        Self::make_with_authority(P256)
    }

    fn make_with_authority(key: &'static str) -> io::Result<Self> {
        let certificates = Self { folder: scratch()?, key };
        certificates.make("ca", "")?;
        let signed = format!("-CA ca.pem -CAkey ca.key {}", leaf("DNS:localhost,IP:127.0.0.1,IP:127.0.0.2"));
        certificates.make("server", &signed)?;
        certificates.make("client", &signed)?;
        Ok(certificates)
    }

    /// Adds two certificates for `localhost` as manuals make them, which rustls alone refuses: `self-signed`, which is
    /// marked as an authority, and `version-1`, which `ca` signs and which has the host only in its common name.
    ///
    /// # Errors
    ///
    /// `openssl` fails, or there is no `ca`.
    pub fn add_unusual(&self) -> io::Result<()> {
        self.make("self-signed", "-addext subjectAltName=DNS:localhost,IP:127.0.0.1,IP:127.0.0.2")?;
        self.openssl(
            "req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout version-1.key -out version-1.csr",
        )?;
        // Without extensions, OpenSSL before 3.2 makes version 1. Later ones make version 3.
        self.openssl("x509 -req -in version-1.csr -CA ca.pem -CAkey ca.key -days 2 -out version-1.pem")
    }

    /// The folder of the files.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The path of a file, such as `server.key`.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.folder().join(name).display().to_string()
    }

    /// Runs `openssl` in the folder. Spaces separate the arguments.
    ///
    /// # Errors
    ///
    /// `openssl` fails.
    pub fn openssl(&self, arguments: &str) -> io::Result<()> {
        let mut openssl = Command::new("openssl");
        output_of(openssl.current_dir(self.folder()).args(arguments.split_whitespace())).map(drop)
    }

    fn make(&self, name: &str, options: &str) -> io::Result<()> {
        let key = self.key;
        self.openssl(&format!(
            "req -x509 -newkey {key} -nodes -days 2 -subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
        ))
    }
}

fn leaf(hosts: &str) -> String {
    format!("-addext subjectAltName={hosts} -addext basicConstraints=critical,CA:FALSE")
}
