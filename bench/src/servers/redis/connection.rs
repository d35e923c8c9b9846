//! Finds the Redis servers of a URL, and connects the bare driver to them.

use polylock::backend::{Address, Login, Password, TlsMode};
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, aio::MultiplexedConnection, cmd};
use tokio::net::UnixStream;

use crate::{
    failure::{Failure, Result},
    servers::{
        login,
        stream::{self, Stream},
    },
    target::Target,
};

const PORT: u16 = 6379;

/// Connects to the first server in the URL, with the driver's default configuration.
pub(crate) async fn dial(target: &Target) -> Result<MultiplexedConnection> {
    dial_with(target, AsyncConnectionConfig::new()).await
}

/// Connects to the first server in the URL.
pub(crate) async fn dial_with(
    target: &Target,
    config: AsyncConnectionConfig,
) -> Result<MultiplexedConnection> {
    let login = login::of(target)?;
    let stream = if target.is_unix() {
        let socket = UnixStream::connect(format!("/{}", target.authority()?.path)).await?;
        stream::protect(socket, "localhost", &login).await?
    } else {
        let address = first(target, PORT)?;
        stream::tcp(&address, &address.host, &login).await?
    };
    log_in(stream, &login, database(target)?, config).await
}

/// Connects to each server that stores locks, as listed by [`holders`].
pub(super) async fn dial_all(target: &Target) -> Result<Vec<MultiplexedConnection>> {
    if target.kind() == "redis" {
        return Ok(vec![dial(target).await?]);
    }
    let (login, mut connections) = (login::of(target)?, Vec::new());
    for address in holders(target).await? {
        let stream = match stream::tcp(&address, &address.host, &login).await {
            // Retry with the URL's host name. The nodes of a hosted cluster announce IP addresses, but their
            // certificates are issued for that name.
            Err(_) if target.kind() == "redis-cluster" => {
                stream::tcp(&address, &first(target, PORT)?.host, &login).await?
            }
            stream => stream?,
        };
        connections.push(log_in(stream, &login, database(target)?, AsyncConnectionConfig::new()).await?);
    }
    Ok(connections)
}

/// Returns the servers that store locks: the single primary, every primary of a cluster, or all servers of a quorum.
pub(crate) async fn holders(target: &Target) -> Result<Vec<Address>> {
    match &*target.kind() {
        "redis-sentinel" => {
            let (address, login) = (first(target, 26379)?, sentinel_login(target)?);
            let stream = stream::tcp(&address, &address.host, &login).await?;
            let mut sentinel = log_in(stream, &login, 0, AsyncConnectionConfig::new()).await?;
            let mut ask = cmd("SENTINEL");
            ask.arg("GET-MASTER-ADDR-BY-NAME").arg(target.authority()?.path.split('/').next());
            let (host, port): (String, u16) = ask.query_async(&mut sentinel).await?;
            Ok(vec![Address::new(host, port)])
        }
        "redis-cluster" => {
            let nodes: String = cmd("CLUSTER").arg("NODES").query_async(&mut dial(target).await?).await?;
            Ok(nodes.lines().filter_map(primary).collect())
        }
        _ => target.addresses(PORT),
    }
}

/// Returns the database number from the option `db` or from the path. With Sentinel, the number follows the primary's
/// name.
pub(crate) fn database(target: &Target) -> Result<i64> {
    let (url, path) = (target.parsed()?, target.authority()?.path);
    let in_path =
        path.split('/').nth(usize::from(target.kind() == "redis-sentinel")).filter(|_| !target.is_unix());
    Ok(url.option("db").into_iter().chain(in_path).find_map(|number| number.parse().ok()).unwrap_or(0))
}

/// Returns the login for the sentinels, which have their own user and password but use the servers' certificates.
fn sentinel_login(target: &Target) -> Result<Login> {
    let (url, mut login) = (target.parsed()?, login::of(target)?);
    let option = |keys: &[&str]| keys.iter().find_map(|key| url.option(key)).map(str::to_owned);
    login.user = option(&["sentinel_user", "sentinel_username"]);
    let file = url.option("sentinel_password_file").map(Password::in_file);
    login.password = option(&["sentinel_password"]).map(Password::Text).or(file);
    match (url.option("sentinel_tls"), login.tls_mode()) {
        (Some("off"), _) => login.tls.mode = Some(TlsMode::Off),
        (Some("on"), TlsMode::Off) => login.tls.mode = Some(TlsMode::Verify),
        _ => {}
    }
    Ok(login)
}

async fn log_in(
    stream: Box<dyn Stream>,
    login: &Login,
    database: i64,
    config: AsyncConnectionConfig,
) -> Result<MultiplexedConnection> {
    let mut info = RedisConnectionInfo::default()
        .set_db(database)
        .set_protocol(ProtocolVersion::RESP3)
        .set_skip_set_lib_name();
    if let Some(user) = &login.user {
        // Set an empty password. Without any password, the driver would skip the login and act as the user `default`.
        info = info.set_username(user).set_password("");
    }
    if let Some(password) = &login.password {
        info = info.set_password(password.load().await?);
    }
    let config = config.set_response_timeout(None);
    let (connection, driver) = MultiplexedConnection::new_with_config(&info, stream, config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

fn first(target: &Target, usual_port: u16) -> Result<Address> {
    target.addresses(usual_port)?.into_iter().next().ok_or_else(|| Failure::new("the URL names no server"))
}

/// Returns the address in a line of `CLUSTER NODES` if the node is a primary with slots. The line has the id,
/// `host:port@port,name`, the flags, and from the ninth field on the slots.
fn primary(line: &str) -> Option<Address> {
    let words: Vec<_> = line.split(' ').collect();
    let is_primary = words.get(2)?.split(',').any(|flag| flag == "master") && words.len() > 8;
    is_primary.then(|| Address::parse(words[1].split('@').next()?, PORT)).flatten()
}
