//! The first commands on a connection to a server or a sentinel.

use std::pin::pin;

use futures_util::future::{BoxFuture, join};
use lock_core::{Result, backend::Login};
use redis::{
    AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult,
    aio::{AsyncPushSender, MultiplexedConnection},
    cmd,
};

use super::socket::Socket;

/// Reads and writes the socket of a client.
pub(crate) type Driver = BoxFuture<'static, ()>;

/// Whom to log in as.
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl Credentials {
    /// Reads the password file, if there is one. It is read for each connection, so that a changed password is used
    /// without a restart.
    pub(crate) async fn load(login: &Login) -> Result<Self> {
        let password = match &login.password {
            Some(password) => Some(password.load().await?),
            // A user without a password must log in too. Otherwise the server uses the user `default`.
            None => login.user.as_ref().map(|_| String::new()),
        };
        Ok(Self { user: login.user.clone(), password })
    }
}

/// Logs in with `HELLO 3`.
pub(crate) async fn resp3(
    socket: Box<dyn Socket>,
    credentials: &Credentials,
    database: i64,
    pushed: impl AsyncPushSender,
) -> RedisResult<(MultiplexedConnection, Driver)> {
    let mut login = RedisConnectionInfo::default()
        .set_protocol(ProtocolVersion::RESP3)
        .set_skip_set_lib_name()
        .set_db(database);
    if let Some(user) = &credentials.user {
        login = login.set_username(user);
    }
    if let Some(password) = &credentials.password {
        login = login.set_password(password);
    }
    open(&login, socket, config().set_push_sender(pushed)).await
}

/// Like [`resp3`], with commands of its own, because the driver does not return why the server refuses a login.
///
/// With `ping`, the server must answer something even if there is neither a password nor a database.
pub(crate) async fn resp2(
    socket: Box<dyn Socket>,
    credentials: &Credentials,
    database: i64,
    ping: bool,
) -> RedisResult<(MultiplexedConnection, Driver)> {
    let (client, mut driver) =
        open(&RedisConnectionInfo::default().set_skip_set_lib_name(), socket, config()).await?;
    let authenticate = async {
        match &credentials.password {
            Some(password) => {
                cmd("AUTH").arg(&credentials.user).arg(password).exec_async(&mut client.clone()).await
            }
            None if ping => match cmd("PING").exec_async(&mut client.clone()).await {
                Err(error) if error.code().is_none() => Err(error),
                _ => Ok(()),
            },
            None => Ok(()),
        }
    };
    let select = async {
        match database {
            0 => Ok(()),
            number => cmd("SELECT").arg(number).exec_async(&mut client.clone()).await,
        }
    };
    let mut login = pin!(async {
        let (authenticated, selected) = join(authenticate, select).await;
        authenticated.and(selected)
    });
    tokio::select! {
        biased;
        logged_in = &mut login => logged_in?,
        () = &mut driver => {
            login.await?;
            return Err(std::io::Error::from(std::io::ErrorKind::ConnectionAborted).into());
        }
    }
    Ok((client.clone(), driver))
}

async fn open(
    login: &RedisConnectionInfo,
    socket: Box<dyn Socket>,
    config: AsyncConnectionConfig,
) -> RedisResult<(MultiplexedConnection, Driver)> {
    let (client, driver) = MultiplexedConnection::new_with_config(login, socket, config).await?;
    Ok((client, Box::pin(driver)))
}

/// Without a response timeout: polylock has its own, and the driver's would hide that the request is still
/// under way.
fn config() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new().set_response_timeout(None)
}
