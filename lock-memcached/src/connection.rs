use std::{io, time::Duration};

use lock_core::{
    Error, ErrorKind, FencingToken, Result,
    backend::{Address, Moment, Mutex, random_part, round_trip_done},
};
use lock_tls::TlsStream;
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::{
        mpsc::{self, UnboundedReceiver, UnboundedSender},
        oneshot,
    },
    time::{sleep, timeout},
};
use tokio_util::{either::Either, task::AbortOnDropHandle};

/// A connection is replaced if an answer takes longer than this, and its caller has given up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an answer may take beyond `ANSWER_TIMEOUT` if its caller is still waiting. The wait needs a limit, because
/// a future that is no longer polled never times out.
const WHILE_CALLER_WAITS: Duration = Duration::from_secs(4);

/// A connection counts as idle after this time without an answer, because a firewall may have dropped it. With the
/// default ttl, renewals are frequent enough to keep a connection from becoming idle.
const IDLE: Duration = Duration::from_secs(15);

/// memcached's no-op command. It takes no flags, so it cannot carry a request ID.
const PING: &str = "mn\r\n";

/// The uptime, in seconds, that memcached reports immediately after it starts.
const UPTIME_AT_START: u64 = 2;

/// The most bytes of a line or of a value that polylock keeps. Its own values and memcached's lines are far shorter.
const MAX_TEXT: u64 = 8192;

/// The largest item that memcached can be set to accept.
const MAX_ITEM: u64 = 1 << 30;

/// One connection to the server. The server answers all requests in order, including cancelled ones. Each request also
/// has an ID, which its answer repeats in the flag `O`.
///
/// Dropping the connection closes the socket.
#[derive(Debug)]
pub(crate) struct Connection {
    server: Address,
    requests: UnboundedSender<Request>,
    /// When the server process was started, in seconds since 1970.
    pub(crate) server_started: u64,
    /// For how many seconds the server process had run when the connection was opened.
    pub(crate) server_age: u64,
    last_answer: Mutex<Moment>,
    _exchange: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Request {
    text: String,
    answer: AnswerSender,
}

/// The channel for a request's answer. It delivers `None` if the answer that has arrived belongs to another request.
type AnswerSender = oneshot::Sender<Option<Answer>>;

/// A status line such as `VA 5 c17 t30`, and the value that follows it.
#[derive(Debug)]
pub(crate) struct Answer {
    line: String,
    pub(crate) value: String,
}

/// A TCP socket with or without TLS.
pub(crate) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

impl Connection {
    /// Starts the task that reads and writes the socket, on the current runtime. `time` and `uptime` come from the
    /// server's statistics.
    pub(crate) fn new(server: Address, socket: Socket, time: u64, uptime: u64) -> Self {
        let (requests, queued) = mpsc::unbounded_channel();
        let address = server.clone();
        let exchange = tokio::spawn(async move {
            if let Err(error) = exchange(queued, socket).await {
                tracing::debug!(server = %address, %error, "lost the connection to memcached");
            }
        });
        Self {
            server,
            requests,
            server_started: time.saturating_sub(uptime),
            server_age: uptime.saturating_sub(UPTIME_AT_START),
            last_answer: Mutex::new(Moment::now()),
            _exchange: AbortOnDropHandle::new(exchange),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.requests.is_closed()
    }

    pub(crate) fn is_idle(&self) -> bool {
        Moment::now() >= *self.last_answer.lock() + IDLE
    }

    /// Returns `true` if the server still answers on this connection.
    pub(crate) async fn ping(&self) -> bool {
        self.ask(PING.into()).await.is_ok()
    }

    /// Sends a request and waits for the answer, without a timeout.
    pub(crate) async fn ask(&self, text: String) -> Result<Answer> {
        let command = text.split(' ').next().unwrap_or_default().to_owned();
        let (answer, received) = oneshot::channel();
        // If the connection is closed, the failed send drops `answer`, and the wait below returns an error.
        let _ = self.requests.send(Request { text, answer });
        let answer = received.await.map_err(|_| {
            let text = format!(
                "the connection to memcached at {} was lost during the command `{command}`; if this persists, check \
                 that no proxy in front of the server rejects meta commands",
                self.server
            );
            Error::new(ErrorKind::Unavailable, text)
        })?;
        let answer = answer.ok_or_else(|| {
            let text = format!(
                "the answer of memcached at {} does not match the command `{command}`, so the connection was closed; \
                 connect to the server directly instead of through a proxy",
                self.server
            );
            Error::new(ErrorKind::Unavailable, text)
        })?;
        *self.last_answer.lock() = Moment::now();
        round_trip_done();
        match answer.code() {
            "SERVER_ERROR" => Err(self.refused(ErrorKind::Unavailable, &answer)),
            "ERROR" | "CLIENT_ERROR" => Err(self.refused(ErrorKind::Unsupported, &answer)),
            // A CAS value of 0 means that CAS is disabled. The check while connecting can miss that, because a proxy
            // reports its own settings instead of the server's.
            "HD" | "VA" if answer.flag('c') == Some(0) => {
                let text = format!(
                    "memcached at {} gives its items no CAS values, which locks need; restart it without -C, which \
                     empties the cache",
                    self.server
                );
                Err(Error::new(ErrorKind::Unsupported, text))
            }
            "HD" | "VA" if answer.flag('c').is_some_and(|cas| self.token(cas).value() == u64::MAX) => {
                let text = format!(
                    "the clock or the CAS values of memcached at {} are too large for a fencing token",
                    self.server
                );
                Err(Error::new(ErrorKind::Unsupported, text))
            }
            _ => Ok(answer),
        }
    }

    /// Returns the fencing token of an item with this CAS value.
    ///
    /// CAS values count the server's writes, starting at 1. Adding the start time in microseconds keeps tokens growing
    /// across a restart, unless the previous process averaged more than a million writes per second.
    pub(crate) fn token(&self, cas: u64) -> FencingToken {
        FencingToken::new(self.server_started.saturating_mul(1_000_000).saturating_add(cas))
    }

    /// Returns the error for an answer that this request should never get.
    pub(crate) fn unexpected(&self, answer: &Answer) -> Error {
        self.refused(ErrorKind::Unsupported, answer)
    }

    fn refused(&self, kind: ErrorKind, answer: &Answer) -> Error {
        let hint =
            if kind == ErrorKind::Unsupported { "; polylock needs memcached 1.6.18 or later" } else { "" };
        Error::new(kind, format!("memcached at {} answered {:?}{hint}", self.server, answer.line))
    }
}

impl Answer {
    /// Returns the status code, such as `HD`.
    pub(crate) fn code(&self) -> &str {
        self.line.split(' ').next().unwrap_or_default()
    }

    /// Returns the numeric value of a flag, such as 17 in `c17`.
    pub(crate) fn flag(&self, letter: char) -> Option<u64> {
        self.line.split(' ').skip(1).find_map(|word| word.strip_prefix(letter)?.parse().ok())
    }

    /// Returns `true` if this can be the answer to the request `id`. A success must repeat the ID, but other answers
    /// may omit it.
    fn can_belong_to(&self, id: u64) -> bool {
        self.flag('O').map_or_else(|| !matches!(self.code(), "HD" | "VA"), |repeated| repeated == id)
    }
}

/// Sends requests and receives answers, until the connection is lost or dropped.
///
/// `socket` must be the last parameter, so that it is dropped before `requests`. The socket is then already closed when
/// [`Connection::is_open`] starts to return `false`.
async fn exchange(mut requests: UnboundedReceiver<Request>, mut socket: Socket) -> io::Result<()> {
    let (read, mut write) = tokio::io::split(&mut socket);
    let mut read = BufReader::new(read);
    let (waiting, mut next_waiting) = mpsc::unbounded_channel::<(u64, AnswerSender)>();
    let send = async {
        // The IDs start at random, because a proxy could also mix up the answers of different connections.
        let mut id = random_part().to_bits();
        while let Some(Request { mut text, answer }) = requests.recv().await {
            id = id.wrapping_add(1);
            if text != PING {
                text = text.replacen("\r\n", &format!(" O{id}\r\n"), 1);
            }
            // Skip requests that were cancelled while they were queued.
            if !answer.is_closed() && waiting.send((id, answer)).is_ok() {
                write.write_all(text.as_bytes()).await?;
                write.flush().await?;
            }
        }
        Ok(())
    };
    let receive = async {
        loop {
            let (id, mut answer) = tokio::select! {
                biased;
                Some(next) = next_waiting.recv() => next,
                // No request is pending, so the socket can only be readable if the connection is closed or broken.
                ended = read.fill_buf() => {
                    return Err(ended.err().unwrap_or_else(|| io::ErrorKind::ConnectionAborted.into()));
                }
            };
            let overdue = async {
                sleep(ANSWER_TIMEOUT).await;
                let _ = timeout(WHILE_CALLER_WAITS, answer.closed()).await;
            };
            let received = tokio::select! {
                biased;
                received = read_answer(&mut read) => received?,
                () = overdue => return Err(io::ErrorKind::TimedOut.into()),
            };
            let is_match = received.can_belong_to(id);
            // Ignore a failed send, which only means that the caller has stopped waiting.
            let _ = answer.send(is_match.then_some(received));
            if !is_match {
                return Err(io::Error::other("an answer does not match its request"));
            }
        }
    };
    tokio::select! {
        ended = send => ended,
        ended = receive => ended,
    }
}

async fn read_answer(read: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Answer> {
    let line = read_line(read).await?;
    let mut answer = Answer { line, value: String::new() };
    if answer.code() == "VA" {
        let length = answer.line.split(' ').nth(1).and_then(|length| length.parse().ok());
        let length = length.filter(|length| *length <= MAX_ITEM).ok_or(io::ErrorKind::InvalidData)?;
        let mut value = vec![0; MAX_TEXT.min(length) as usize];
        read.read_exact(&mut value).await?;
        tokio::io::copy_buf(&mut read.take(length - value.len() as u64), &mut tokio::io::sink()).await?;
        read_line(read).await?;
        answer.value = String::from_utf8_lossy(&value).into_owned();
    }
    Ok(answer)
}

pub(crate) async fn read_line(read: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    read.take(MAX_TEXT).read_line(&mut line).await?;
    match line.strip_suffix("\r\n") {
        Some(line) => Ok(line.into()),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
