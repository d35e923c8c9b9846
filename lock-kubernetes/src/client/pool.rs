use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use http_body_util::{BodyExt, Either, Full};
use hyper::{
    Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{AUTHORIZATION, HOST},
};
use kube::client::Body;
use lock_core::{
    Error, ErrorKind, Result,
    backend::{Moment, Mutex, SharedAttempt, TlsMode, reconnect_pause, round_trip_done},
};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
};

use super::connector::{Connection, Connector};

/// The connections of one runtime. Each carries one request or one watch at a time.
///
/// The pool opens only one connection at a time, so that it does not flood a server that is unresponsive or down.
pub(crate) struct Pool {
    connector: Arc<Connector>,
    runtime: Handle,
    state: Mutex<State>,
    returned: Notify,
    requests: Semaphore,
}

#[derive(Default)]
struct State {
    /// The idle connections and when each was last used. The most recently used connection comes last.
    idle: Vec<(Connection, Moment)>,
    attempt: Option<SharedAttempt<()>>,
    /// How many attempts in a row have failed.
    failures: u32,
    /// Whether the server has answered since the last failure.
    is_reachable: bool,
}

/// The maximum number of requests in flight, not counting watches.
const MAX_REQUESTS: usize = 32;

/// Maximum idle time of a connection. The API server closes it after 90 s, and a firewall may forget it.
const MAX_IDLE: Duration = Duration::from_secs(50);

/// If a request is cancelled after waiting this long for its answer, the idle connections are assumed to be dead too.
const SILENCE: Duration = Duration::from_millis(500);

impl Pool {
    pub(super) fn new(connector: Arc<Connector>, runtime: Handle) -> Arc<Self> {
        let (state, returned, requests) = (Mutex::default(), Notify::new(), Semaphore::new(MAX_REQUESTS));
        Arc::new(Self { connector, runtime, state, returned, requests })
    }

    pub(crate) fn tls_mode(&self) -> TlsMode {
        self.connector.tls_mode
    }

    /// Waits for a new connection, unless the server was reachable when it was last used.
    pub(crate) async fn ready(self: &Arc<Self>) -> Result<()> {
        if self.state.lock().is_reachable { Ok(()) } else { self.attempt().wait().await }
    }

    pub(super) async fn send(
        self: Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Either<Full<Bytes>, Incoming>>> {
        let is_watch = request.uri().query().is_some_and(|query| query.starts_with("watch="));
        // Remove the scheme and the host from the request line. Only requests to a proxy include them.
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Into::into).unwrap_or_default();
        request.headers_mut().extend(self.connector.server.parse().ok().map(|server| (HOST, server)));

        let (method, uri) = (request.method().clone(), request.uri().clone());
        let broken = |error| self.broken(&format!("{method} {}", uri.path()), error);
        let _permit = if is_watch { None } else { self.requests.acquire().await.ok() };
        let mut connection = self.take().await?;
        // Fetch the token only now, because opening a connection rereads the credential files.
        let credential = self.connector.login.credential().await?;
        request.headers_mut().extend(credential.token.clone().map(|token| (AUTHORIZATION, token)));
        let mut exchange = Exchange { pool: &self, since: Some(Instant::now()) };
        let response = connection.send_request(request).await.map_err(broken)?;
        if is_watch && response.status().is_success() {
            exchange.since = None;
            return Ok(response.map(Either::Right));
        }
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(broken)?.to_bytes();
        exchange.since = None;
        if head.status == StatusCode::UNAUTHORIZED {
            self.connector.login.refused(&credential);
            // Close the idle connections too, because their client certificate may have expired.
            self.discard_idle();
        } else if connection.ready().await.is_ok() {
            self.put(connection);
        }
        Ok(Response::from_parts(head, Either::Left(Full::new(body))))
    }

    /// Returns an idle connection, or waits until another request returns a connection or a new one is open.
    async fn take(self: &Arc<Self>) -> Result<Connection> {
        let began = Instant::now();
        loop {
            let mut returned = pin!(self.returned.notified());
            returned.as_mut().enable();
            if let Some(connection) = self.state.lock().take_idle() {
                // Restart the request's timeout. After a slow handshake, too little would be left for an equally slow
                // answer.
                if began.elapsed() >= SILENCE {
                    round_trip_done();
                }
                return Ok(connection);
            }
            tokio::select! {
                biased;
                () = returned => {}
                opened = self.attempt().wait() => opened?,
            }
        }
    }

    fn put(&self, connection: Connection) {
        let mut state = self.state.lock();
        state.idle.push((connection, Moment::now()));
        state.is_reachable = true;
        drop(state);
        self.returned.notify_one();
    }

    /// Returns the connection attempt that is in progress, or starts a new one.
    fn attempt(self: &Arc<Self>) -> SharedAttempt<()> {
        let mut state = self.state.lock();
        if let Some(attempt) = state.attempt.as_ref().filter(|attempt| attempt.outcome().is_none()) {
            return attempt.clone();
        }
        let (pool, connector, pause) =
            (Arc::downgrade(self), self.connector.clone(), reconnect_pause(state.failures));
        let attempt = SharedAttempt::start(&self.runtime, async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let opened = connector.open().await;
            pool.upgrade().map_or(Ok(()), |pool| pool.conclude(opened))
        });
        state.attempt.insert(attempt).clone()
    }

    fn conclude(&self, opened: Result<Connection>) -> Result<()> {
        let mut state = self.state.lock();
        state.failures = if opened.is_ok() { 0 } else { state.failures.saturating_add(1) };
        state.is_reachable = opened.is_ok();
        drop(state);
        opened.map(|connection| self.put(connection))
    }

    fn broken(&self, request: &str, error: hyper::Error) -> Error {
        self.discard_idle();
        let text = format!(
            "the connection to Kubernetes at {} was closed during {request}; if this persists, read the log of the \
             API server and of any proxy or load balancer in front of it",
            self.connector.server
        );
        Error::new(ErrorKind::Unavailable, text).with_source(error)
    }

    /// Closes all idle connections. A fault that breaks one connection often breaks the others too, and discovering
    /// that would cost one failed request for each.
    pub(crate) fn discard_idle(&self) {
        let mut state = self.state.lock();
        state.idle.clear();
        state.is_reachable = false;
    }
}

impl State {
    fn take_idle(&mut self) -> Option<Connection> {
        self.idle.retain(|(connection, used)| !connection.is_closed() && Moment::now() < *used + MAX_IDLE);
        self.idle.pop().map(|(connection, _)| connection)
    }
}

/// A drop guard that closes the idle connections if a request is cancelled after a long wait.
struct Exchange<'a> {
    pool: &'a Pool,
    /// When the request was sent, or `None` once it has been answered.
    since: Option<Instant>,
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() >= SILENCE) {
            self.pool.discard_idle();
        }
    }
}
