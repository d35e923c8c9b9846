//! Reads libpq's environment variables and files, which supply the settings that a URL omits.

use std::{
    env, fs, mem,
    path::{Path, PathBuf},
};

use lock_core::{
    Error, Result,
    backend::{Address, ClientCertificate, Tls, TlsMode, read_limited},
};
use lock_sql::{is_socket, on_blocking_thread};
use sqlx::postgres::PgConnectOptions;
use tracing::warn;

/// The maximum size of `/etc/passwd`, in bytes.
const MAX_USERS: u64 = 16 * 1024 * 1024;

/// The maximum size of a `.pgpass` file, in bytes.
const MAX_PASSWORDS: u64 = 1024 * 1024;

/// Returns the value of an environment variable, or `None` if it is unset or empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the default hosts: `PGHOSTADDR`, `PGHOST`, the standard socket if it exists, or `localhost`, in that order.
pub(crate) fn hosts() -> Result<String> {
    if variable("PGSERVICE").is_some() {
        return Err(Error::invalid_input("polylock does not read `PGSERVICE`; name the server in the URL"));
    }
    Ok(variable("PGHOSTADDR").unwrap_or_else(|| PgConnectOptions::new_without_pgpass().get_host().into()))
}

/// Returns `PGUSER`, or else the name of the user who runs this process.
pub(crate) fn user() -> Option<String> {
    variable("PGUSER").or_else(user_of_process).or_else(|| variable("USER")).or_else(|| variable("USERNAME"))
}

/// Looks up the name of the effective user. Services often run without the variable `USER`, and the driver's default
/// would be `anonymous`.
fn user_of_process() -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let id = status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().nth(1)?;
    let users = read_limited("/etc/passwd".as_ref(), MAX_USERS).ok()?;
    let users = String::from_utf8_lossy(&users);
    let line = users.lines().find(|line| line.split(':').nth(2) == Some(id))?;
    line.split(':').next().map(String::from)
}

/// Returns the TLS mode that `PGSSLMODE` or the older `PGREQUIRESSL` asks for.
pub(crate) fn mode(tls: &Tls) -> Result<Option<TlsMode>> {
    let older = || variable("PGREQUIRESSL").filter(|value| value.starts_with('1')).map(|_| "require".into());
    let Some(mode) = variable("PGSSLMODE").or_else(older) else { return Ok(None) };
    Ok(Some(match &*mode.to_ascii_lowercase() {
        "disable" => TlsMode::Off,
        "allow" | "prefer" => TlsMode::Prefer,
        "require" | "no-verify" => required_mode(tls),
        "verify-ca" | "verify-full" => TlsMode::Verify,
        _ => {
            return Err(Error::invalid_input(
                "invalid `PGSSLMODE`: expected disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    }))
}

/// Returns the TLS mode for sending a password to a server on this machine. Setting `PGSSLROOTCERT` implies that the
/// server should be verified.
pub(crate) fn local_mode(tls: &Tls) -> Result<TlsMode> {
    let default = if variable("PGSSLROOTCERT").is_some() { TlsMode::Verify } else { TlsMode::Prefer };
    Ok(mode(tls)?.unwrap_or(default))
}

/// Fails if a variable asks for a security feature that the driver lacks. The corresponding URL options are rejected
/// too.
pub(crate) fn deny_other_protection() -> Result<()> {
    let any = ["PGREQUIREAUTH", "PGREQUIREPEER", "PGSSLCRL", "PGSSLCRLDIR"];
    let demands = [("PGGSSENCMODE", "require"), ("PGSSLMINPROTOCOLVERSION", "TLSv1.3")];
    let demanded = demands.into_iter().find(|(name, value)| variable(name).is_some_and(|set| set == *value));
    match demanded.map(|(name, _)| name).or_else(|| any.into_iter().find(|name| variable(name).is_some())) {
        Some(name) => Err(Error::invalid_input(format!(
            "polylock does not support the security setting in `{name}`; unset it, and verify the server with \
             sslmode=verify-full"
        ))),
        None => Ok(()),
    }
}

/// Returns the CA file to use if the URL names none.
pub(crate) fn ca() -> Option<PathBuf> {
    match variable("PGSSLROOTCERT") {
        Some(_) => file("PGSSLROOTCERT"),
        None => Some(env::home_dir()?.join(".postgresql/root.crt")).filter(|file| file.exists()),
    }
}

/// Returns the meaning of `sslmode=require`. As in libpq, that mode verifies the server if a CA is configured.
pub(crate) fn required_mode(tls: &Tls) -> TlsMode {
    match tls.ca {
        Some(_) => TlsMode::VerifyCa,
        None if variable("PGSSLROOTCERT").is_some_and(|value| value == "system") => TlsMode::Verify,
        None => TlsMode::Encrypt,
    }
}

/// Takes the client certificate from `PGSSLCERT` and `PGSSLKEY`, unless `tls` already has a certificate.
pub(crate) fn add_client(tls: &mut Tls) {
    if let (None, Some(certificate), Some(key)) = (&tls.client, file("PGSSLCERT"), file("PGSSLKEY")) {
        tls.client = Some(ClientCertificate { certificate, key });
    }
}

/// Returns the path in a variable. Returns `None` for the value `system`, and for inline PEM data, which the driver
/// reads itself.
pub(crate) fn file(name: &str) -> Option<PathBuf> {
    variable(name).filter(|value| value != "system" && !value.contains("-----BEGIN")).map(PathBuf::from)
}

/// Returns `PGPASSWORD`, or else the password on the first matching line of `passfile`, `PGPASSFILE` or `~/.pgpass`.
pub(crate) async fn password(
    passfile: Option<&Path>,
    server: &Address,
    database: &str,
    user: &str,
) -> Result<Option<String>> {
    if let Some(password) = variable("PGPASSWORD") {
        return Ok(Some(password));
    }
    let file = passfile.map(Path::to_owned).or_else(|| variable("PGPASSFILE").map(PathBuf::from));
    let Some(file) = file.or_else(|| Some(env::home_dir()?.join(".pgpass"))) else { return Ok(None) };
    let text = on_blocking_thread(async move { read_passwords(&file) }).await?;
    Ok(text.and_then(|text| find(&text, server, database, user)))
}

/// Reads a password file. Like libpq, this ignores a file that is unreadable or that other users can access.
fn read_passwords(file: &Path) -> Option<String> {
    #[cfg_attr(not(unix), allow(unused_variables, reason = "only a Unix has modes"))]
    let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 != 0 {
        warn!(?file, "ignoring the password file, because other users can access it; use `chmod 600`");
        return None;
    }
    let contents = read_limited(file, MAX_PASSWORDS);
    let contents =
        contents.inspect_err(|error| warn!(?file, %error, "ignoring the unusable password file")).ok()?;
    Some(String::from_utf8_lossy(&contents).into())
}

fn find(passwords: &str, server: &Address, database: &str, user: &str) -> Option<String> {
    let port = server.port.to_string();
    passwords.lines().filter(|line| !line.starts_with('#')).map(fields).find_map(|fields| {
        let [its_host, its_port, its_database, its_user, password, ..] = &fields[..] else { return None };
        let is = |field: &str, value: &str| field == "*" || field == value;
        let is_host = is(its_host, &server.host) || is_socket(server) && its_host == "localhost";
        (is_host && is(its_port, &port) && is(its_database, database) && is(its_user, user))
            .then(|| password.clone())
    })
}

/// Splits a line of `.pgpass` at its unescaped colons.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut characters) = (Vec::new(), String::new(), line.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_user_of_the_process_is_found() {
        let printed = std::process::Command::new("id").arg("-un").output().unwrap();
        let name =
            printed.status.success().then(|| String::from_utf8_lossy(&printed.stdout).trim().to_owned());
        assert_eq!(user_of_process(), name);
    }

    #[test]
    fn the_first_line_that_matches_has_the_password() {
        let file = "#db:1:app:me:comment\nshort:line\ndb:1:app:me:a\\:b\\\\\r\n\\:\\:1:*:*:me:six\n\
                    localhost:1:*:*:local\n*:2:app:*:any";
        for (host, port, user, password) in [
            ("db", 1, "me", Some("a:b\\")),
            ("::1", 2, "me", Some("six")),
            ("/run", 1, "you", Some("local")),
            ("db", 2, "you", Some("any")),
            ("db", 1, "you", None),
        ] {
            assert_eq!(find(file, &Address::new(host, port), "app", user).as_deref(), password, "{host}");
        }
    }
}
