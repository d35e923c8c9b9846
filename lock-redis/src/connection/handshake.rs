//! The first commands on a connection to a server or a sentinel.

use std::pin::pin;

use futures_util::future::{BoxFuture, join};
use redis::{
    AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult,
    aio::{AsyncPushSender, MultiplexedConnection},
    cmd,
};

use super::{error, socket::Socket};

/// The future that reads and writes a connection's socket.
pub(crate) type Driver = BoxFuture<'static, ()>;

/// The credentials and TLS configuration for a new connection.
pub(crate) struct Secrets {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<lock_tls::Connector>,
}

impl Secrets {
    /// Returns the password, or an empty string for a user who has none. Such a user must still log in, because the
    /// server would otherwise treat the client as the user `default`.
    fn password_to_send(&self) -> Option<&str> {
        self.password.as_deref().or_else(|| self.user.as_ref().map(|_| ""))
    }
}

/// Whether a RESP2 login succeeds if the client has a password but the server needs none. A RESP3 login always does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnusedPassword {
    Accept,
    Refuse,
}

/// Logs in with `HELLO 3`.
pub(crate) async fn resp3(
    socket: Box<dyn Socket>,
    secrets: &Secrets,
    database: i64,
    pushed: impl AsyncPushSender,
) -> RedisResult<(MultiplexedConnection, Driver)> {
    let mut login = RedisConnectionInfo::default()
        .set_protocol(ProtocolVersion::RESP3)
        .set_skip_set_lib_name()
        .set_db(database);
    if let Some(user) = &secrets.user {
        login = login.set_username(user);
    }
    if let Some(password) = secrets.password_to_send() {
        login = login.set_password(password);
    }
    open(&login, socket, config().set_push_sender(pushed)).await
}

/// Logs in with RESP2. We send the commands ourselves, so that a server that needs no password can be accepted.
///
/// If the client has no password, a `PING` reveals whether the server requires a password or TLS.
pub(crate) async fn resp2(
    socket: Box<dyn Socket>,
    secrets: &Secrets,
    database: i64,
    unused_password: UnusedPassword,
) -> RedisResult<(MultiplexedConnection, Driver)> {
    let (client, mut driver) =
        open(&RedisConnectionInfo::default().set_skip_set_lib_name(), socket, config()).await?;
    let authenticate = async {
        match secrets.password_to_send() {
            Some(password) => {
                match cmd("AUTH").arg(&secrets.user).arg(password).exec_async(&mut client.clone()).await {
                    Err(error)
                        if unused_password == UnusedPassword::Accept && error::needs_no_password(&error) =>
                    {
                        Ok(())
                    }
                    outcome => outcome,
                }
            }
            None => match cmd("PING").exec_async(&mut client.clone()).await {
                Err(error) if matches!(error.code(), None | Some("NOAUTH")) => Err(error),
                _ => Ok(()),
            },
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

/// Disables the `redis` crate's response timeout. The engine has its own timeouts, and the crate's timeout would hide
/// that a request is still in flight.
fn config() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new().set_response_timeout(None)
}
