//! The conformance suite on one ZooKeeper server, and on an ensemble of three.

use std::{io, net::SocketAddr, process::ExitCode, thread, time::Duration};

use lock_conformance::{DriverFixture, Need, Server, ServerAction, Suite, servers::ZooKeeper};
use lock_zookeeper::DRIVER;
use zookeeper_client::Client;

/// The test groups that depend on replication. The other groups behave as they do on a single server.
const ON_AN_ENSEMBLE: &[&str] = &["exclusion", "fencing", "laws", "loss", "reconnect", "recovery"];

fn main() -> ExitCode {
    // This ttl is long enough for three servers to start on two cores.
    let ensemble = fixture("zookeeper-ensemble", ZooKeeper::ensemble).with_ttl(Duration::from_millis(1500));
    // A ttl of 1 s gives a session timeout of 33 ticks, so even a fifth of this ttl reaches the minimum of six ticks.
    Suite::new(fixture("zookeeper", ZooKeeper::start).with_ttl(Duration::from_secs(1)))
        .in_full(ensemble.with_groups(ON_AN_ENSEMBLE))
        .run()
}

fn fixture(name: &'static str, start: fn() -> io::Result<ZooKeeper>) -> DriverFixture {
    DriverFixture::new(name, DRIVER, move || start().map(WithClient))
        .with_offers(&[Need::Wire, Need::ServerProcess, Need::DeleteRecord, Need::Members])
        .with_guarantees(|server| server.expiry_lag = 26 * ZooKeeper::TICK / 3 + Duration::from_millis(100))
        .with_leftovers(leftovers)
}

/// Lists leftover claims. Ignores directories and heartbeat nodes, which ZooKeeper deletes, and records, which stay for
/// 100 days.
fn leftovers(server: &dyn Server) -> io::Result<Vec<String>> {
    let dump = server.command(&["dump"])?;
    let nodes = dump.lines().map(str::trim).filter(|line| line.starts_with('/'));
    Ok(nodes.filter(|node| !node.contains("/%session-")).map(str::to_owned).collect())
}

/// A server, and a client to delete nodes by hand.
#[derive(Debug)]
struct WithClient(ZooKeeper);

impl WithClient {
    fn delete_children(&self, directory: &str) -> io::Result<()> {
        let address = self.0.address().to_string();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = Client::connect(&address).await.map_err(io::Error::other)?;
            for child in client.list_children(directory).await.map_err(io::Error::other)? {
                client.delete(&format!("{directory}/{child}"), None).await.map_err(io::Error::other)?;
            }
            Ok(())
        })
    }
}

impl Server for WithClient {
    fn url(&self, link: Option<SocketAddr>) -> String {
        self.0.url(link)
    }

    fn wire(&self) -> Option<SocketAddr> {
        self.0.wire()
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        self.0.command(words)
    }

    fn version(&self) -> Option<String> {
        self.0.version()
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        let ServerAction::DeleteRecord(directory) = action else { return self.0.act(action) };
        // Use a new thread, because `delete_children` starts a runtime, which is not allowed inside another runtime.
        thread::scope(|scope| scope.spawn(|| self.delete_children(directory)).join())
            .unwrap_or_else(|_| Err(io::Error::other("the client panicked")))
    }
}
