//! Makes clients of the driver. The channel is ours, because the driver's TLS refuses certificates that `etcdctl` accepts.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use etcd_client::{Channel, Error as DriverError};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use lock_core::{
    Result,
    backend::{Address, Login, TlsMode},
};
use tonic::{
    body::Body,
    codegen::http::{HeaderValue, Request},
    transport::{self, Endpoint, Uri},
};
use tower::{BoxError, ServiceExt, service_fn, util::BoxCloneSyncService};

use crate::error::{self, Failure};

/// How often to send a ping while requests are under way. The server closes a connection with more than one
/// ping in five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(6);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The driver's client for one member, and the channel below it.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) driver: etcd_client::Client,
    pub(crate) channel: Channel,
    token: Arc<OnceLock<HeaderValue>>,
    was_accepted: Arc<AtomicBool>,
}

impl Client {
    /// Returns `true` if the member's host has accepted the TCP connection.
    pub(crate) fn was_accepted(&self) -> bool {
        self.was_accepted.load(Relaxed)
    }

    /// Logs in. A client keeps its first token, and is replaced when that token expires.
    pub(crate) async fn log_in(&self, user: String, password: String) -> Result<(), DriverError> {
        let answer = self.driver.auth_client().authenticate(user, password).await?;
        let token =
            answer.token().parse().map_err(|_| tonic::Status::unknown("the server sent an invalid token"))?;
        self.token.get_or_init(|| token);
        Ok(())
    }
}

/// Makes a client for one member. It has sent nothing yet, and is not logged in.
pub(crate) async fn new(member: &Address, login: &Login) -> Result<Client, Failure> {
    let uri = |scheme| format!("{scheme}://{member}").parse::<Uri>().map_err(|_| error::invalid_address());
    // With `https`, tonic would do a handshake of its own.
    let endpoint = Endpoint::from(uri("http")?)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(false);
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(PING_INTERVAL));
    tcp.set_connect_timeout(Some(login.connect_timeout));
    let was_accepted = Arc::new(AtomicBool::new(false));
    let accepted = was_accepted.clone();
    let tcp = tcp.map_response(move |stream| {
        accepted.store(true, Relaxed);
        stream
    });
    let channel = match tls(login).await? {
        None => endpoint.connect_with_connector_lazy(tcp),
        Some(tls) => {
            let host = member.host.clone();
            endpoint.origin(uri("https")?).connect_with_connector_lazy(service_fn(move |uri: Uri| {
                let (connected, tls, host) = (tcp.clone().oneshot(uri), tls.clone(), host.clone());
                async move {
                    let stream = connected.await?.into_inner();
                    Ok::<_, BoxError>(TokioIo::new(tls.connect(&host, stream).await?))
                }
            }))
        }
    };
    let token = Arc::default();
    let channel = with_headers(channel, Arc::clone(&token));
    let driver = etcd_client::Client::from_channel(channel.clone(), None).await;
    let driver = driver.map_err(|failed| error::from_driver("the connection setup", &failed))?;
    Ok(Client { driver, channel, token, was_accepted })
}

/// Adds the login's token to each request, and asks a member without a leader to fail instead of waiting.
///
/// The driver could do both, but only for its own calls, and not for our [keep-alives](crate::keep_alive).
fn with_headers(channel: transport::Channel, token: Arc<OnceLock<HeaderValue>>) -> Channel {
    let add_headers = move |mut request: Request<Body>| {
        request.headers_mut().insert("hasleader", HeaderValue::from_static("true"));
        if let Some(token) = token.get() {
            request.headers_mut().insert("token", token.clone());
        }
        request
    };
    Channel::Custom(BoxCloneSyncService::new(channel.map_request(add_headers).map_err(BoxError::from)))
}

/// Reads the certificates from their files, which may change at any time. Returns `None` without TLS.
pub(crate) async fn tls(login: &Login) -> Result<Option<lock_tls::Connector>> {
    if login.tls_mode() == TlsMode::Off {
        return Ok(None);
    }
    lock_tls::Connector::new(&login.tls, &["h2"]).await.map(Some)
}
