//! `cargo xtask servers`: installs the servers and tools that the tests of the chosen backends start.

use std::{path::PathBuf, process::Command};

use crate::{
    backends::{self, MYSQL_LTS, MYSQL_LTS_SERVER},
    servers::{Part, Places, folder, on_path, packages},
    step::Result,
};

/// The Protocol Buffers compiler and its files, which etcd's client needs to build, with their Debian packages.
const PROTOC: &[(Part, &str)] = &[
    (Part::Program("protoc"), "protobuf-compiler"),
    (Part::File("/usr/include/google/protobuf/descriptor.proto"), "libprotobuf-dev"),
];

/// The programs that all tests need, each with its Debian package.
const COMMON: &[(Part, &str)] = &[
    // `setpriv` makes a test's servers exit if the test is killed.
    (Part::Program("setpriv"), "util-linux"),
    // `openssl` generates the certificates for tests with TLS.
    (Part::Program("openssl"), "openssl"),
];

/// The programs that the tests of `deploy/` and of `polylock cron` need.
const DEPLOY: &[(Part, &str)] = &[
    (Part::Program("systemd-analyze"), "systemd"),
    (Part::Program("cron"), "cron"),
    (Part::Program("busybox"), "busybox-static"),
];

/// The argument that selects the Python tests, in the same way that a backend's name selects its tests.
pub(crate) const PYTHON: &str = "python";

/// Installs everything that any test needs, and prints the variables for tests that are run by hand.
pub(crate) fn install_all() -> Result<Places> {
    install(&[])?;
    let places = unpack(&[])?;
    eprintln!("=== servers");
    for (variable, program) in &places {
        eprintln!("    export {variable}={}", program.display());
    }
    Ok(places)
}

/// Installs `protoc`, which every build with all features needs.
pub(crate) fn install_protoc() -> Result {
    packages(protoc_parts())
}

/// Installs the missing packages for the named tests. Each name is a backend or [`PYTHON`], and an empty list selects
/// all backends.
pub(crate) fn install(names: &[String]) -> Result {
    let mut parts = [protoc_parts(), COMMON, if names.is_empty() { DEPLOY } else { &[] }].concat();
    let mut names = names.to_vec();
    if names.iter().any(|name| name == PYTHON) {
        names.extend(["redis".into(), "postgres".into()]);
        // The tutorial uses SQLite.
        parts.push((Part::Program("sqlite3"), "sqlite3"));
    }
    if names.iter().any(|name| name == MYSQL_LTS) {
        // The suite administers MySQL with MariaDB's client.
        names.push("mysql".into());
    }
    parts.extend(backends::chosen(&names).flat_map(|backend| backend.debian));
    packages(&parts)?;
    let has_redis = backends::chosen(&names).any(|backend| backend.name == "redis");
    if has_redis { redis_is_new_enough() } else { Ok(()) }
}

/// Unpacks the servers from other Debian releases and from conda-forge. If a server is unavailable, its tests fail, but
/// the other tests still run.
pub(crate) fn unpack(backends: &[String]) -> Result<Places> {
    let (mut places, folder) = (Places::new(), folder()?);
    let mut add = |name: &str, variable, program: Result<PathBuf>| match program {
        Ok(program) => places.push((variable, program)),
        Err(error) => eprintln!("\n{name} is unavailable, so its tests will fail: {error}\n"),
    };
    for server in backends::chosen(backends).flat_map(|backend| backend.unpacked) {
        add(server.name, server.variable, server.unpack(&folder.join(server.name)));
    }
    for server in backends::chosen(backends).flat_map(|backend| backend.conda.iter().chain(backend.further)) {
        add(server.package, server.variable, server.install());
    }
    Ok(places)
}

/// Installs the servers of the named backends from conda-forge, if Debian does not package them.
pub(crate) fn install_from_conda(names: &[impl AsRef<str>]) -> Result<Places> {
    let is_named = |wanted| names.iter().any(|name| name.as_ref() == wanted);
    let named = backends::ALL.iter().filter(|backend| is_named(backend.name));
    named
        .filter_map(|backend| backend.conda.as_ref())
        .chain(is_named(MYSQL_LTS).then_some(&MYSQL_LTS_SERVER))
        .map(|server| Ok((server.variable, server.install()?)))
        .collect()
}

/// Returns [`PROTOC`], or an empty list if the system has `protoc` but no apt. Such a system may keep the compiler's
/// files in another place.
fn protoc_parts() -> &'static [(Part, &'static str)] {
    if on_path("apt-get") || !on_path("protoc") { PROTOC } else { &[] }
}

/// Checks for Redis 7.0 or later, because the tests need `--enable-debug-command`. Ubuntu 22.04 and Debian 11 have
/// Redis 6.0.
fn redis_is_new_enough() -> Result {
    let output = Command::new("redis-server").arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    match major_version(&text) {
        Some(major) if major >= 7 => Ok(()),
        _ => Err(format!("the tests need Redis 7.0 or later; redis-server says: {text}").into()),
    }
}

/// Parses the major version from a line such as `Redis server v=7.0.15 sha=…`.
fn major_version(text: &str) -> Option<u32> {
    text.split_once("v=")?.1.split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{servers::INSTALL, step::succeeds};

    #[test]
    fn parses_the_major_version() {
        assert_eq!(major_version("Redis server v=6.0.16 sha=00000000:0"), Some(6));
        assert_eq!(major_version("Valkey server v=8.1.1 sha=00000000:0"), Some(8));
        assert_eq!(major_version("no server"), None);
    }

    #[test]
    fn the_install_scripts_have_valid_syntax() {
        assert!(succeeds(Command::new("sh").arg("-n").arg(crate::workspace::root().join(INSTALL))));
        for server in backends::ALL.iter().flat_map(|backend| backend.unpacked) {
            assert!(succeeds(Command::new("bash").args(["-n", "-c", server.script])), "{}", server.name);
        }
    }
}
