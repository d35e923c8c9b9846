//! The first commands on a connection to a server or a sentinel.

use std::pin::pin;

use futures_util::future::{BoxFuture, join};
use redis::{
    AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult,
    aio::{AsyncPushSender, MultiplexedConnection},
    cmd,
};

use super::socket::Socket;
use crate::error;

/// Reads and writes the socket of a client.
pub(crate) type Driver = BoxFuture<'static, ()>;

/// What a new connection logs in with.
pub(crate) struct Secrets {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<lock_tls::Connector>,
}

impl Secrets {
    /// A user without a password must log in too. Otherwise the server uses the user `default`.
    fn password_to_send(&self) -> Option<&str> {
        self.password.as_deref().or_else(|| self.user.as_ref().map(|_| ""))
    }
}

/// What happens in RESP2 if the client has a password and the server needs none. RESP3 always accepts that.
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

/// Like [`resp3`], with commands of its own, because the driver does not return why the server refuses a login.
///
/// Without a password, a `PING` shows whether the server requires one, and whether it agrees about TLS.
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

/// Without a response timeout: polylock has its own, and the driver's would hide that the request is still
/// under way.
fn config() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new().set_response_timeout(None)
}
