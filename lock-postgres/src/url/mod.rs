//! The URLs of libpq, and what JDBC, Prisma, SQLAlchemy and node-postgres add to them.

pub(crate) mod environment;

use std::net::IpAddr;

use lock_core::{
    Result,
    backend::{Address, TlsMode, TlsSpelling, Url},
};
use lock_sql::{
    Effect::{Mode, Nothing, Tls},
    Syntax,
};
use percent_encoding::percent_decode_str;

pub(crate) const PORT: u16 = 5432;

pub(crate) const SCHEMES: &[&str] = &[
    "postgres",
    "postgresql",
    "postgis",
    "psql",
    "pgsql",
    "postgresql+asyncpg",
    "postgresql+pg8000",
    "postgresql+psycopg",
    "postgresql+psycopg2",
];

const LIBPQ: TlsSpelling = TlsSpelling {
    mode: "sslmode",
    modes: &[
        ("disable", TlsMode::Off),
        ("prefer", TlsMode::Prefer),
        ("require", TlsMode::Encrypt),
        ("verify-ca", TlsMode::VerifyCa),
        ("verify-full", TlsMode::Verify),
        ("allow", TlsMode::Prefer),
        ("no-verify", TlsMode::Encrypt),
    ],
    ca: "sslrootcert",
    cert: "sslcert",
    key: "sslkey",
};

const SYNTAX: Syntax = Syntax {
    spellings: &[LIBPQ],
    switches: &[
        // The driver does not support channel binding. Verify the certificate instead, which also prevents a
        // man-in-the-middle attack.
        ("channel_binding", &[("require", Mode(TlsMode::Verify)), ("prefer", Nothing), ("disable", Nothing)]),
        ("channelBinding", &[("require", Mode(TlsMode::Verify)), ("prefer", Nothing), ("disable", Nothing)]),
        ("sslrootcert", &[("system", Mode(TlsMode::Verify))]),
        (
            "ssl",
            &[
                ("true", Tls),
                ("1", Tls),
                ("require", Mode(TlsMode::Encrypt)),
                ("verify-full", Mode(TlsMode::Verify)),
                ("false", Mode(TlsMode::Off)),
                ("0", Mode(TlsMode::Off)),
                ("disable", Mode(TlsMode::Off)),
            ],
        ),
        ("gssencmode", &[("disable", Nothing), ("prefer", Nothing)]),
        ("sslcertmode", &[("allow", Nothing)]),
        ("ssl_min_protocol_version", &[("TLSv1", Nothing), ("TLSv1.1", Nothing), ("TLSv1.2", Nothing)]),
        // Accept only the values that allow the primary, because polylock always needs the primary.
        ("target_session_attrs", &[("any", Nothing), ("read-write", Nothing), ("primary", Nothing)]),
        ("targetServerType", &[("any", Nothing), ("primary", Nothing), ("master", Nothing)]),
    ],
    ignored: "client_encoding connectTimeout currentSchema default_query_exec_mode encoding \
              fallback_application_name keepalives keepalives_count keepalives_idle keepalives_interval \
              load_balance_hosts loginTimeout pgbouncer pool_max_conns pool_min_conns pool_mode prepareThreshold \
              reWriteBatchedInserts search_path socketTimeout sslcompression sslnegotiation sslsni supa \
              tcpKeepAlive tcp_user_timeout timezone TimeZone uselibpqcompat",
    refused: "hostaddr require_auth requirepeer service sslcrl sslcrldir sslfactory sslidentity sslpassword",
};

/// Returns the URL syntax. If the environment names a CA, `sslmode=require` verifies the server, so error messages must
/// suggest polylock's own spelling, `tls=encrypt`, for unverified TLS.
pub(crate) fn syntax() -> Syntax {
    let has_authority = environment::ca().is_some() || environment::variable("PGSSLROOTCERT").is_some();
    if has_authority { Syntax { spellings: &[TlsSpelling::OWN, LIBPQ], ..SYNTAX } } else { SYNTAX }
}

/// Returns the servers of a URL. `servers` is the part before its path, which the option `host` overrides.
///
/// The option `port` may not contradict a port in `servers`, because libpq and earlier releases choose differently.
pub(crate) fn take_servers(url: &mut Url, servers: &str) -> Result<Vec<Address>> {
    let mut take = |key| url.take_option(key).filter(|value| !value.is_empty());
    let (mut hosts, mut ports) = (take("host"), take("port"));
    // The Python driver pg8000 gives the full path of the socket, so split the path into its folder and port.
    if let Some(socket) = take("unix_sock") {
        let (folder, port) = socket.rsplit_once("/.s.PGSQL.").unwrap_or((&socket, "5432"));
        (hosts, ports) = (Some(folder.into()), Some(port.into()));
    }
    let has_port_option = ports.is_some();
    let invalid =
        || url.invalid("each server must be host, host:port, [IPv6]:port or the folder of a socket");
    let mut list: Vec<_> = servers.split(',').map(server).collect::<Option<_>>().ok_or_else(invalid)?;
    if let [Address { host: named, port, .. }] = &list[..] {
        if named.is_empty() && hosts.is_none() {
            hosts = Some(environment::hosts()?);
        }
        // Use `PGPORT` only if the URL names no host, so that a URL with a host means the same server in every
        // environment.
        let default = || environment::variable("PGPORT").filter(|_| named.is_empty());
        ports = ports.or_else(|| if *port == 0 { default() } else { Some(port.to_string()) });
    }
    if let Some(hosts) = hosts {
        list = hosts.split(',').map(host).collect::<Option<_>>().ok_or_else(invalid)?;
    }
    let ports = ports.map_or_else(|| Ok(vec![PORT]), |ports| ports.split(',').map(str::parse).collect());
    let ports = ports.ok().filter(|ports: &Vec<u16>| ports.len() == 1 || ports.len() == list.len());
    let ports = ports.ok_or_else(|| url.invalid("`port` must be a number, or one for each host"))?;
    for (server, port) in list.iter_mut().zip(ports.into_iter().cycle()) {
        if server.host.is_empty() {
            return Err(invalid());
        }
        if server.port == 0 {
            server.port = port;
        } else if has_port_option && server.port != port {
            return Err(url.invalid(
                "it has a port after the host and another in the option `port`, and clients disagree on which one \
                 counts. Remove the option, and write its port after each host that has none, to keep the same locks",
            ));
        }
    }
    Ok(list)
}

/// Parses one server in the URL's authority. The host may be empty, and a missing port is returned as 0.
fn server(text: &str) -> Option<Address> {
    let (host, port) = text.split_once(':').unwrap_or((text, "0"));
    let host = percent_decode_str(host).decode_utf8().ok()?;
    if host.is_empty() || host.starts_with('/') {
        return Some(Address::new(host, port.parse().ok()?));
    }
    Address::parse(text, 0)
}

/// Parses a server in the option `host`, where colons may be part of a folder or an IPv6 address.
fn host(text: &str) -> Option<Address> {
    let is_whole = text.starts_with('/') || text.parse::<IpAddr>().is_ok();
    if is_whole { Some(Address::new(text, 0)) } else { Address::parse(text, 0) }
}
