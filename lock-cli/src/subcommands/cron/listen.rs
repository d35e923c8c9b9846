//! `polylock cron --listen`: a health probe and the metrics of the jobs, over HTTP.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::{JoinHandle, yield_now},
    time::{Instant, sleep, timeout},
};

use super::replica::Replica;
use crate::output::exit::{self, Failure};

/// The maximum number of HTTP connections, so that clients cannot use up the file descriptors that the jobs need.
const MAX_CONNECTIONS: usize = 64;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the metrics are reused, so that frequent requests put no more load on the server.
const FRESH: Duration = Duration::from_secs(1);

type Answer = (StatusCode, String);

/// Answers requests in the background until the process ends.
pub(super) async fn listen(replica: Arc<Replica>, address: SocketAddr) -> Result<(), Failure> {
    let refused = |error| Failure::usage(format!("cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).await.map_err(refused)?;
    exit::inform(&format!("listening on {}", listener.local_addr().map_err(refused)?));
    tokio::spawn(Arc::new(Endpoint { replica, metrics: Mutex::default() }).accept(listener));
    Ok(())
}

struct Endpoint {
    replica: Arc<Replica>,
    metrics: Mutex<Option<(Instant, Answer)>>,
}

struct Connection {
    task: JoinHandle<()>,
    /// Whether the client has not sent a request yet.
    is_idle: Arc<AtomicBool>,
}

impl Endpoint {
    /// Accepts connections. A new connection may be the health probe, so it never waits for room. At the limit, it
    /// replaces the oldest idle connection, or the oldest connection if none is idle.
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = Vec::<Connection>::new();
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                // We may have run out of descriptors, and retrying immediately would be a busy loop.
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            connections.retain(|connection| !connection.task.is_finished());
            if connections.len() >= MAX_CONNECTIONS {
                let idle = connections.iter().position(|connection| connection.is_idle.load(Relaxed));
                connections.remove(idle.unwrap_or(0)).task.abort();
            }
            let is_idle = Arc::new(AtomicBool::new(true));
            let task = tokio::spawn(self.clone().serve(stream, is_idle.clone()));
            connections.push(Connection { task, is_idle });
            // Let the task read its request before a burst of later connections can replace it.
            yield_now().await;
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, is_idle: Arc<AtomicBool>) {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .keep_alive(false)
            .max_buf_size(16 * 1024);
        let service = service_fn(move |request| {
            is_idle.store(false, Relaxed);
            self.clone().respond(request)
        });
        // Ignore errors and timeouts, which affect only this client.
        let _ = timeout(CONNECTION_TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await;
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        let (status, body) = match request.uri().path() {
            _ if !is_read => (StatusCode::METHOD_NOT_ALLOWED, String::new()),
            // The thread that answers the probe also starts the jobs, so any answer shows that this thread is not
            // stuck.
            "/healthz" => match *self.replica.needs_restart.lock() {
                Some(reason) => {
                    (StatusCode::SERVICE_UNAVAILABLE, format!("restart this replica: {reason}\n"))
                }
                None => (StatusCode::OK, "ok\n".into()),
            },
            "/metrics" => self.metrics().await,
            _ => (StatusCode::NOT_FOUND, "the paths are /healthz and /metrics\n".into()),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8"), (ALLOW, "GET, HEAD")];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        Ok(response)
    }

    async fn metrics(&self) -> Answer {
        let unavailable =
            || (StatusCode::SERVICE_UNAVAILABLE, "the jobs cannot be read from the server\n".to_owned());
        let Some(locks) = self.replica.locks.get() else { return unavailable() };
        let mut cached = self.metrics.lock().await;
        if let Some((_, answer)) = cached.as_ref().filter(|(read, _)| read.elapsed() < FRESH) {
            return answer.clone();
        }
        let metrics = self.replica.metrics(locks).await;
        let metrics =
            metrics.inspect_err(|failure| exit::complain(&format!("cannot serve the metrics: {failure}")));
        let answer = metrics.map_or_else(|_| unavailable(), |text| (StatusCode::OK, text));
        *cached = Some((Instant::now(), answer.clone()));
        answer
    }
}
