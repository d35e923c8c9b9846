//! Tries URLs on real servers, for the tests of both SQL backends.
//!
//! Each URL is tried in a process of its own, because the variables of the environment matter.

use std::{env, fs, process::Command, thread};

use lock_conformance::{
    servers::{Certificates, Directory},
    support::{TIMEOUT, busy, held, until, until_answered},
};
use lock_core::{
    Name,
    backend::{Claim, Driver, Owner, Url},
};

const URL: &str = "POLYLOCK_TRIED_URL";
const MARK: &str = "outcome: ";

/// What the URLs of a test have in common.
pub(crate) struct UrlTable<'a> {
    /// `{files}` in a row stands for the folder of these certificates. The system trusts only `self-signed`, unless a
    /// row begins with `PUBLIC`.
    pub(crate) certificates: &'a Certificates,
    /// The password that replaces `***` in a URL that an error suggests.
    pub(crate) password: &'a str,
    /// The CA file that replaces the example path in a URL that an error suggests.
    pub(crate) ca: &'a str,
    /// Further placeholders in the rows, and their values.
    pub(crate) words: &'a [(&'a str, String)],
}

impl UrlTable<'_> {
    /// Each row has variables and a URL, and what must happen: the protection of a connection that works, such as
    /// `Verify`, or `error: ` and a part of the error. Each URL that an error advises must work.
    pub(crate) fn check(&self, rows: &[(&str, &str)]) {
        let mut faults = Vec::new();
        for (row, expected) in rows {
            let text = row.replace("PUBLIC", "SSL_CERT_FILE={files}/ca.pem");
            let text = self.words.iter().fold(text, |text, (word, meaning)| text.replace(word, meaning));
            let text = text.replace("{files}", &self.certificates.folder().to_string_lossy());
            let (variables, url) = text.rsplit_once(' ').unwrap_or(("", &text));
            let url = format!("{url}{}connect_timeout=30", if url.contains('?') { '&' } else { '?' });
            let outcome = self.outcome(variables, &url);
            let is_right = match expected.strip_prefix("error: ") {
                Some(part) => outcome.starts_with("error: ") && outcome.contains(part),
                None => outcome == *expected,
            };
            if !is_right || outcome.contains(self.password) {
                faults.push(format!("{row}\n  {outcome}\n  expected {expected}"));
            }
            for advice in outcome.split_whitespace().filter(|word| word.contains("://")) {
                let url = advice
                    .replace("***", self.password)
                    .replace("/path/to/ca.pem", &self.certificates.file(self.ca));
                let outcome = self.outcome(variables, &url.replace("/path/to/", &self.certificates.file("")));
                if outcome.starts_with("error: ") {
                    faults.push(format!("{row}\n  advises {advice}\n  {outcome}"));
                }
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }

    /// Runs the current test again, which then calls [`try_url`].
    fn outcome(&self, variables: &str, url: &str) -> String {
        let temporary = Directory::new("file").unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args(["--include-ignored", "--exact", "--nocapture", thread::current().name().unwrap()])
            .env_clear();
        command.env(URL, url).env("HOME", self.certificates.folder()).env("TMPDIR", temporary.path());
        command.env("SSL_CERT_FILE", self.certificates.file("self-signed.pem"));
        command.envs(variables.split_whitespace().map(|variable| variable.split_once('=').unwrap()));
        let printed = String::from_utf8(command.output().unwrap().stderr).unwrap();
        let outcome = printed.lines().find_map(|line| line.strip_prefix(MARK));
        outcome.unwrap_or_else(|| panic!("{url}: {printed}")).into()
    }
}

/// Returns `true` if this process was started to try a URL, and has done so. Call this at the start of the test.
pub(crate) async fn try_url(driver: &Driver) -> bool {
    let Ok(url) = env::var(URL) else { return false };
    let url = Url::parse(&url).unwrap();
    assert!(driver.schemes.contains(&url.scheme()));
    let backend = match (driver.connect)(url).await {
        Ok(backend) => backend,
        Err(error) => {
            eprintln!("{MARK}error: {error}");
            return true;
        }
    };
    let name = Name::new(Owner::random().unwrap().to_hex()).unwrap();
    let claim = || Claim::new(name.clone(), Owner::random().unwrap(), 4 * TIMEOUT).queued(true);
    let ours = claim();
    // Requests, renewals and notifications each have connections of their own.
    held(&backend, &ours).await;
    until_answered(|| backend.renew(&ours)).await;
    busy(&backend, &claim()).await.notification.map(drop).expect("a listener");
    let tls = backend.server_info().await.unwrap().tls;
    backend.close().await;
    if env::temp_dir().is_absolute() && env::temp_dir().exists() {
        until("no socket is left", || fs::read_dir(env::temp_dir()).unwrap().count() == 0).await;
    }
    eprintln!("{MARK}{}", tls.map_or_else(|| "Socket".into(), |mode| format!("{mode:?}")));
    true
}
