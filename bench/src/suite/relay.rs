//! A TCP relay that delays replies and counts requests. A [`Link`](super::Link) runs the relay in a separate process.
//!
//! The relay delays each reply by a whole round trip, and forwards requests immediately. To a client, this looks the
//! same as half the delay in each direction, but it needs half as many timers.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, unix::AsyncFd},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    try_join,
};

use crate::{
    failure::{Failure, Result},
    measure::{cpu_time, now},
};

/// The argument that tells [`reexecuted`](crate::reexecuted) to run a relay.
pub(crate) const RELAY: &str = "--polylock-bench-relay";

const BUFFER: usize = 64 * 1024;

/// What a relay tells its parent.
#[derive(Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) address: SocketAddr,
    /// How often a client began to send, on a new connection or after a reply.
    pub(super) requests: u64,
    /// How many reads from the server were delayed.
    pub(super) replies: u64,
    pub(super) cpu: Duration,
}

/// Reads the server and the delay from standard input. Answers that line, and each further one, with a [`Status`].
pub(crate) async fn serve() -> Result {
    let (mut input, mut output) = (BufReader::new(tokio::io::stdin()).lines(), tokio::io::stdout());
    let line = input.next_line().await?.ok_or_else(|| Failure::new("the parent named no server"))?;
    let (server, delay) = serde_json::from_str(&line)?;
    let (address, relay) = Relay::start(server, delay).await?;
    loop {
        let (requests, replies) = (relay.requests.load(Relaxed), relay.replies.load(Relaxed));
        let status = serde_json::to_string(&Status { address, requests, replies, cpu: cpu_time() })?;
        output.write_all(format!("{status}\n").as_bytes()).await?;
        output.flush().await?;
        if input.next_line().await?.is_none() {
            return Ok(());
        }
    }
}

pub(super) struct Relay {
    server: SocketAddr,
    delay: Duration,
    /// The delayed replies of all connections. The delay is constant, so the queue is always sorted by due time.
    queue: UnboundedSender<Delayed>,
    /// The number of connections that are open.
    pub(super) connections: AtomicUsize,
    pub(super) requests: AtomicU64,
    replies: AtomicU64,
}

struct Delayed {
    due: u64,
    bytes: Vec<u8>,
    connection: UnboundedSender<Vec<u8>>,
}

impl Relay {
    pub(super) async fn start(server: SocketAddr, delay: Duration) -> io::Result<(SocketAddr, Arc<Self>)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (queue, delayed) = unbounded_channel();
        // Use a timerfd, because Tokio's timers have a resolution of only one millisecond.
        let timer =
            timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        #[allow(deprecated, reason = "its replacement needs `unsafe`, for a promise that an `OwnedFd` keeps")]
        let timer = AsyncFd::new(timer)?;
        tokio::spawn(deliver(delayed, timer));
        let relay = Arc::new(Self {
            server,
            delay,
            queue,
            connections: 0.into(),
            requests: 0.into(),
            replies: 0.into(),
        });
        let started = (listener.local_addr()?, relay.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay.clone().forward(client));
            }
        });
        Ok(started)
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        let (connection, mut due) = unbounded_channel();
        // Delay the connection by one round trip, to simulate the TCP handshake.
        self.hold(Vec::new(), &connection);
        due.recv().await;
        let mut server = TcpStream::connect(self.server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (client.split(), server.split());
        let is_answered = AtomicBool::new(true);
        let requests = async {
            let mut buffer = vec![0; BUFFER];
            while let length @ 1.. = from_client.read(&mut buffer).await? {
                self.requests.fetch_add(is_answered.swap(false, Relaxed).into(), Relaxed);
                to_server.write_all(&buffer[..length]).await?;
            }
            to_server.shutdown().await
        };
        let replies = async {
            let mut buffer = vec![0; BUFFER];
            // Treat a reset like the end of the stream, so that the client still gets the data that the server sent
            // earlier.
            while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                is_answered.store(true, Relaxed);
                self.replies.fetch_add(1, Relaxed);
                self.hold(buffer[..length].to_vec(), &connection);
            }
            drop(connection);
            Ok(())
        };
        let delayed = async {
            while let Some(bytes) = due.recv().await {
                to_client.write_all(&bytes).await?;
            }
            to_client.shutdown().await
        };
        self.connections.fetch_add(1, Relaxed);
        let ended = try_join!(requests, replies, delayed);
        self.connections.fetch_sub(1, Relaxed);
        ended.map(drop)
    }

    fn hold(&self, bytes: Vec<u8>, connection: &UnboundedSender<Vec<u8>>) {
        let due = now() + self.delay.as_nanos() as u64;
        let _ = self.queue.send(Delayed { due, bytes, connection: connection.clone() });
    }
}

async fn deliver(mut queue: UnboundedReceiver<Delayed>, timer: AsyncFd<OwnedFd>) -> io::Result<()> {
    while let Some(Delayed { due, bytes, connection }) = queue.recv().await {
        while now() < due {
            let it_value = Timespec::try_from(Duration::from_nanos(due)).map_err(io::Error::other)?;
            let once = Itimerspec { it_value, it_interval: Timespec::default() };
            timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &once)?;
            timer.readable().await?.clear_ready();
        }
        // Ignore the error, because the client may have disconnected.
        let _ = connection.send(bytes);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// Returns a relay, and both ends of a connection through it.
    async fn connection(delay: Duration) -> (Arc<Relay>, TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, relay) = Relay::start(listener.local_addr().unwrap(), delay).await.unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        server.set_nodelay(true).unwrap();
        (relay, client, server)
    }

    #[tokio::test]
    async fn the_handshake_and_each_reply_take_a_round_trip() {
        let (begin, delay) = (Instant::now(), Duration::from_millis(50));
        let (_, mut client, mut server) = connection(delay).await;
        assert!(begin.elapsed() >= delay);
        for byte in 0..3 {
            let sent = Instant::now();
            server.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), byte);
            assert!(sent.elapsed() >= delay);
        }
    }

    #[tokio::test]
    async fn replies_are_delayed_concurrently_and_arrive_in_order() {
        let delay = Duration::from_millis(500);
        let (relay, mut client, mut server) = connection(delay).await;
        let begin = Instant::now();
        for byte in 0..200 {
            server.write_u8(byte).await.unwrap();
            while relay.replies.load(Relaxed) <= byte.into() {
                tokio::task::yield_now().await;
            }
        }
        drop(server);
        let mut arrived = Vec::new();
        client.read_to_end(&mut arrived).await.unwrap();
        assert_eq!(arrived, (0..200).collect::<Vec<_>>());
        assert!(begin.elapsed() < delay * 200, "one reply was delayed after the other");
    }

    #[tokio::test]
    async fn a_connection_counts_until_it_is_closed() {
        let (relay, mut client, mut server) = connection(Duration::ZERO).await;
        client.shutdown().await.unwrap();
        server.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(relay.connections.load(Relaxed), 1);
        drop(server);
        client.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(relay.connections.load(Relaxed), 0);
    }

    #[tokio::test]
    async fn a_request_in_several_writes_counts_once() {
        let (relay, mut client, mut server) = connection(Duration::ZERO).await;
        for _ in 0..3 {
            for byte in 0..2 {
                client.write_u8(byte).await.unwrap();
                assert_eq!(server.read_u8().await.unwrap(), byte);
            }
            server.write_u8(0).await.unwrap();
            client.read_u8().await.unwrap();
        }
        assert_eq!(relay.requests.load(Relaxed), 3);
    }
}
