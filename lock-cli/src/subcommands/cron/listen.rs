//! `polylock cron --listen`: a health probe and the metrics of the jobs, over HTTP.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, OnceLock},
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
use polylock::Locks;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout},
};

use crate::{
    output::exit::{self, Failure},
    subcommands::jobs,
};

/// Clients must not use up the file descriptors that the jobs need.
static CONNECTIONS: Semaphore = Semaphore::const_new(64);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the metrics are reused, so that frequent requests put no more load on the server.
const FRESH: Duration = Duration::from_secs(1);

type Answer = (StatusCode, String);

#[derive(Default)]
pub(super) struct Endpoint {
    /// Set once polylock has connected.
    pub(super) locks: OnceLock<Locks>,
    metrics: Mutex<Option<(Instant, Answer)>>,
}

impl Endpoint {
    /// Answers requests in the background until the process ends.
    pub(super) async fn listen(self: Arc<Self>, address: SocketAddr) -> Result<(), Failure> {
        let refused = |error| Failure::usage(format!("cannot listen on {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(refused)?;
        exit::complain(&format!("listening on {}", listener.local_addr().map_err(refused)?));
        tokio::spawn(async move {
            loop {
                let place = CONNECTIONS.acquire().await;
                let Ok((stream, _)) = listener.accept().await else {
                    // No descriptor may be left, and trying again at once would keep the processor busy.
                    sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let endpoint = self.clone();
                tokio::spawn(async move {
                    endpoint.serve(stream).await;
                    drop(place);
                });
            }
        });
        Ok(())
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .keep_alive(false)
            .max_buf_size(16 * 1024);
        let service = service_fn(move |request| self.clone().respond(request));
        // A client that fails or hangs concerns nobody else.
        let _ = timeout(CONNECTION_TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await;
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        let (status, body) = match request.uri().path() {
            _ if !is_read => (StatusCode::METHOD_NOT_ALLOWED, String::new()),
            // This thread also starts the jobs. The server is not asked, because a restart would not end its outage.
            "/healthz" => (StatusCode::OK, "ok\n".into()),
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
        let Some(locks) = self.locks.get() else { return unavailable() };
        let mut cached = self.metrics.lock().await;
        if let Some((_, answer)) = cached.as_ref().filter(|(read, _)| read.elapsed() < FRESH) {
            return answer.clone();
        }
        let metrics = jobs::metrics(locks).await;
        let metrics =
            metrics.inspect_err(|failure| exit::complain(&format!("cannot serve the metrics: {failure}")));
        let answer = metrics.map_or_else(|_| unavailable(), |text| (StatusCode::OK, text));
        *cached = Some((Instant::now(), answer.clone()));
        answer
    }
}
