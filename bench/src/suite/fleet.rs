//! Counts the connections and requests of many independent clients.

use std::{
    env,
    fs::File,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use polylock::{Guard, Lock, Locks};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep},
};

use super::{FleetLoad, Load, relay::Relay};
use crate::{
    backends,
    failure::{Failure, Result},
    probe::Probe,
    target::Target,
};

/// The delay between two clients starting to wait. They start one after another, as the instances of an application do.
const START_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of hand-overs in a series. The series ends earlier if [`HANDOVER_TIME`] has passed.
const HANDOVERS: u32 = 200;
const HANDOVER_TIME: Duration = Duration::from_secs(8);

const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A number of clients that share nothing, and the times for which they are observed.
#[derive(Clone, Copy, Debug)]
pub struct Fleet {
    /// The number of clients, which must be at least two.
    pub clients: usize,
    /// How long the clients are idle, or wait, before the counting starts.
    pub settle: Duration,
    /// How long the requests of idle or waiting clients are counted.
    pub window: Duration,
}

impl Fleet {
    /// Measures the load on a server that has no other clients. `url` returns the server's URL with the given address.
    ///
    /// # Errors
    ///
    /// Returns an error if a client cannot acquire or keep the lock, or if the server does not report its requests.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lock may stay held until its lease ends.
    pub async fn measure(
        self,
        server: SocketAddr,
        url: impl Fn(SocketAddr) -> String + Send,
    ) -> Result<FleetLoad> {
        let (address, relay) = Relay::start(server, Duration::ZERO).await?;
        let target = Target::new(&url(server))?;
        let counter = Counter::new(relay, target).await?;
        let clients = (0..self.clients).map(|_| polylock::connect_lazy(&url(address)));
        let clients = clients.collect::<polylock::Result<Vec<_>>>()?;
        let load = self.observe(&clients, counter).await;
        // Close the clients while the relay still runs. Once the runtime has stopped the relay, each client in turn
        // would wait in vain for its last release.
        join_all(clients.iter().map(|client| client.close(CLOSE_TIMEOUT))).await;
        load
    }

    async fn observe(self, clients: &[Locks], mut counter: Counter) -> Result<FleetLoad> {
        for (index, client) in clients.iter().enumerate() {
            client.lock(format!("client-{index}"))?.acquire().await?.release().await?;
        }
        let idle = self.settled(&mut counter).await?;

        let mut waiters = Waiters::default();
        for client in clients {
            waiters.add(client.lock("fleet")?);
            sleep(START_INTERVAL).await;
        }
        let holder = waiters.next_holder().await?;
        let waiting = self.settled(&mut counter).await?;

        let _turn = take_turn().await?;
        // The first series is a warm-up, in which the clients open connections and prepare statements.
        let (holder, _) = waiters.hand_over(holder, &mut counter).await?;
        let (_, handover) = waiters.hand_over(holder, &mut counter).await?;
        Ok(FleetLoad { clients: self.clients, idle, waiting, handover })
    }

    /// Returns the requests per second during the window, and the connections at its end.
    async fn settled(self, counter: &mut Counter) -> Result<Load> {
        sleep(self.settle).await;
        let (before, begin) = (counter.requests().await?, Instant::now());
        sleep(self.window).await;
        let requests = (counter.requests().await? - before) / begin.elapsed().as_secs_f64();
        Ok(Load { connections: counter.connections(), requests })
    }
}

/// Takes a file lock, so that only one process of this program measures hand-overs at a time. Closing the returned file
/// releases the lock.
///
/// Hand-overs that compete for the CPU take longer, so they would include more of the waiters' regular requests.
async fn take_turn() -> Result<File> {
    let program = File::open(env::current_exe()?)?;
    Ok(spawn_blocking(|| program.lock().map(|()| program)).await??)
}

type Holder = (Lock, Guard);

#[derive(Default)]
struct Waiters(JoinSet<polylock::Result<Holder>>);

impl Waiters {
    fn add(&mut self, lock: Lock) {
        self.0.spawn(async move {
            let guard = lock.acquire().await?;
            Ok((lock, guard))
        });
    }

    async fn next_holder(&mut self) -> Result<Holder> {
        Ok(self.0.join_next().await.ok_or_else(|| Failure::new("no client is waiting"))???)
    }

    /// Runs a series of hand-overs. Returns the last holder, the requests per hand-over and the most connections.
    async fn hand_over(&mut self, mut holder: Holder, counter: &mut Counter) -> Result<(Holder, Load)> {
        let (before, begin) = (counter.requests().await?, Instant::now());
        let (mut count, mut connections) = (0, 0);
        while count < HANDOVERS && begin.elapsed() < HANDOVER_TIME {
            let (lock, guard) = holder;
            guard.ensure(Duration::ZERO)?;
            guard.release().await?;
            holder = self.next_holder().await?;
            // The previous holder waits again only now, so that it cannot get the lock straight back.
            self.add(lock);
            count += 1;
            connections = connections.max(counter.connections());
        }
        let requests = (counter.requests().await? - before) / f64::from(count);
        Ok((holder, Load { connections, requests }))
    }
}

struct Counter {
    relay: Arc<Relay>,
    /// Reads the request count from the server for etcd and ZooKeeper. The relay cannot count their requests, because
    /// their clients do not wait for each reply.
    probe: Option<Box<dyn Probe>>,
}

impl Counter {
    async fn new(relay: Arc<Relay>, mut target: Target) -> Result<Self> {
        if !matches!(target.backend(), "etcd" | "zookeeper") {
            return Ok(Self { relay, probe: None });
        }
        // A probe needs a namespace in order to connect, but it creates nothing there.
        let _scratch = target.isolate(polylock::backend::scratch)?;
        Ok(Self { relay, probe: Some(backends::probe(&target).await?) })
    }

    fn connections(&self) -> usize {
        self.relay.connections.load(Relaxed)
    }

    async fn requests(&mut self) -> Result<f64> {
        let Some(probe) = &mut self.probe else { return Ok(self.relay.requests.load(Relaxed) as f64) };
        let commands = probe.commands().await;
        Ok(commands.ok_or_else(|| Failure::new("the server did not report its requests"))?.total)
    }
}
