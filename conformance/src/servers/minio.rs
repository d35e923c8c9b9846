use std::{fs, io, net::SocketAddr, path::PathBuf, process::Command};

use super::{
    Certificates, ServerProcess, TIMEOUT, conda_program, exchange, free_address, on_free_ports, output_of,
};
use crate::{Need, Server, ServerAction, process::guarded};

/// A MinIO process with one bucket, on a free port of this machine.
///
/// The program is the one that `POLYLOCK_MINIO` names, or that `cargo xtask test s3` has installed.
#[derive(Debug)]
pub struct Minio {
    address: SocketAddr,
    has_tls: bool,
    drives: usize,
    process: ServerProcess,
}

impl Minio {
    /// The faults and features that this server supports. [`Need::LoseData`] is left out, because tokens grow after
    /// data loss only if the clock has reached a new second.
    pub const OFFERS: &'static [Need] =
        &[Need::Wire, Need::ServerProcess, Need::DeleteRecord, Need::ReadsFirst, Need::RecreatesKeys];
    /// The bucket that exists from the start.
    pub const BUCKET: &'static str = "locks";
    /// The access key of the administrator.
    pub const ACCESS_KEY: &'static str = "dummy-key";
    /// The secret key of the administrator.
    pub const SECRET_KEY: &'static str = "dummy-secret";

    /// Starts `minio` and waits until it takes writes.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start() -> io::Result<Self> {
        Self::start_with(None, 1)
    }

    /// Starts a server that requires TLS. Create `files` with [`Certificates::with_authority`].
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start_with_tls(files: &Certificates) -> io::Result<Self> {
        Self::start_with(Some(files), 1)
    }

    /// Starts a server that spreads each object over this many drives.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start_with_drives(drives: usize) -> io::Result<Self> {
        Self::start_with(None, drives)
    }

    /// Returns the folder of the drive with this zero-based number. It contains a folder for the bucket, which in turn
    /// contains a folder for each object.
    #[must_use]
    pub fn drive(&self, number: usize) -> PathBuf {
        self.process.data().join(number.to_string())
    }

    /// Returns the address with its scheme, such as `http://127.0.0.1:19000`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.endpoint_at(self.address)
    }

    /// Like [`url`](Server::url), with a prefix that nobody has used.
    #[must_use]
    pub fn fresh_url(&self) -> String {
        self.url_with(&format!("fresh-{:x}", fastrand::u64(..)), self.address)
    }

    /// Like [`url`](Server::url), with temporary keys that allow only what this IAM policy does.
    ///
    /// # Errors
    ///
    /// Returns an error if the server refuses the policy.
    pub fn url_with_policy(&self, policy: &str) -> io::Result<String> {
        let mut curl = self.curl("sts", "");
        curl.args(["--data", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode"]);
        let answer = output_of(curl.arg(format!("Policy={policy}")))?;
        let [key, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| {
            let text = answer.split('<').find_map(|element| element.strip_prefix(name)?.strip_prefix('>'));
            text.unwrap_or_default()
        });
        let (bucket, endpoint) = (Self::BUCKET, self.endpoint());
        Ok(format!("s3://{key}:{secret}@{bucket}/suite?endpoint={endpoint}&session_token={token}"))
    }

    fn start_with(files: Option<&Certificates>, drives: usize) -> io::Result<Self> {
        on_free_ports(|| {
            let (address, process) = (free_address()?, ServerProcess::new("minio-server")?);
            let server = Self { address, has_tls: files.is_some(), drives, process };
            fs::create_dir(server.certificates())?;
            if let Some(files) = files {
                for (from, to) in
                    [("server.pem", "public.crt"), ("server.key", "private.key"), ("ca.pem", "ca.pem")]
                {
                    fs::copy(files.file(from), server.certificates().join(to))?;
                }
            }
            server.run().map(|()| server)
        })
    }

    fn run(&self) -> io::Result<()> {
        let drives: Vec<_> = (0..self.drives).map(|number| self.drive(number)).collect();
        // Create the bucket as a folder on each drive. MinIO treats every such folder as a bucket.
        drives.iter().try_for_each(|drive| fs::create_dir_all(drive.join(Self::BUCKET)))?;
        let mut command = guarded(program()?);
        command.arg("server").args(drives).arg("--certs-dir").arg(self.certificates());
        command.args(["--quiet", "--address", &self.address.to_string()]);
        command.env("MINIO_ROOT_USER", Self::ACCESS_KEY).env("MINIO_ROOT_PASSWORD", Self::SECRET_KEY);
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        // Without this setting, MinIO refuses to use several drives on the root file system.
        command.env("MINIO_CI_CD", "on");
        // Make MinIO collect garbage less often, because the tests have more memory to spare than CPU time.
        command.env("GOGC", "400");
        self.process.start(command, || {
            // Try the health endpoint first, which is much cheaper than starting `curl`.
            let health = exchange(self.address, "GET /minio/health/cluster HTTP/1.0\r\n\r\n", TIMEOUT);
            // With TLS, an answer to this plain request only shows that the server is listening.
            health.is_ok_and(|answer| self.has_tls || answer.starts_with("HTTP/1.0 200"))
                && self.command(&["GET", "?list-type=2&max-keys=1"]).is_ok()
        })
    }

    fn certificates(&self) -> PathBuf {
        self.process.folder().join("certificates")
    }

    fn endpoint_at(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.has_tls { "https" } else { "http" })
    }

    fn url_with(&self, prefix: &str, address: SocketAddr) -> String {
        let (key, secret, bucket) = (Self::ACCESS_KEY, Self::SECRET_KEY, Self::BUCKET);
        format!("s3://{key}:{secret}@{bucket}/{prefix}?endpoint={}", self.endpoint_at(address))
    }

    /// Builds a `curl` command that signs its request for this AWS service with the administrator's keys.
    fn curl(&self, service: &str, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*"]);
        curl.args(["--max-time", &TIMEOUT.as_secs().to_string()]);
        curl.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        curl.args(["--user", &format!("{}:{}", Self::ACCESS_KEY, Self::SECRET_KEY)]);
        if self.has_tls {
            curl.arg("--cacert").arg(self.certificates().join("ca.pem"));
        }
        curl.arg(format!("{}/{path}", self.endpoint()));
        curl
    }
}

impl Server for Minio {
    fn url(&self, link: Option<SocketAddr>) -> String {
        self.url_with("suite", link.unwrap_or(self.address))
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.address)
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::Start => self.run(),
            ServerAction::StartEmpty => fs::remove_dir_all(self.process.data()).and_then(|()| self.run()),
            ServerAction::DeleteRecord(key) => self.command(&["DELETE", key]).map(drop),
            _ => self.process.act(action),
        }
    }

    fn version(&self) -> Option<String> {
        let text = output_of(Command::new(program().ok()?).arg("--version")).ok()?;
        Some(text.split_once("RELEASE.")?.1.split('T').next()?.into())
    }

    /// Sends an S3 request. The words are the HTTP method, a key or query within the bucket, and the body of a `PUT`.
    fn command(&self, words: &[&str]) -> io::Result<String> {
        let [method, path, body @ ..] = words else {
            return Err(io::Error::other("a command of MinIO needs a method and a key"));
        };
        let mut curl = self.curl("s3", &format!("{}/{path}", Self::BUCKET));
        curl.args(["--request", method, "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        output_of(curl.args(body.iter().flat_map(|body| ["--data-raw", body])))
    }
}

fn program() -> io::Result<PathBuf> {
    conda_program("POLYLOCK_MINIO", "minio", "minio")
}
