use std::{
    fs, io,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    Certificates, ServerProcess, TIMEOUT, exchange, first_number, free_addresses, on_free_ports, owned,
};
use crate::{Need, Server, ServerAction, process::guarded};

pub(super) const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
pub(super) const JARS: [&str; 2] = ["/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar"];
/// TLS needs this part of Netty, which is missing from the class path of Debian's `zookeeper.jar`.
const NETTY_CODEC: &str = "/usr/share/java/netty-codec.jar";

/// A single ZooKeeper server or an ensemble, running on free local ports with its data in memory.
///
/// A client behind a link connects only to the first member. Other clients get the addresses of all members.
/// Actions that stop, continue, kill or start the server apply to all members.
#[derive(Debug)]
pub struct ZooKeeper {
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    id: usize,
    address: SocketAddr,
    java_options: Vec<String>,
    process: ServerProcess,
}

impl ZooKeeper {
    /// The faults and features that this server supports. Deleting a node is left out, because it needs a client.
    pub const OFFERS: &'static [Need] = &[Need::Wire, Need::ServerProcess, Need::Members];

    /// The server's `tickTime`, which URLs pass as the option `tick`.
    pub const TICK: Duration = Duration::from_millis(50);

    /// Starts a server and waits until it serves.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start() -> io::Result<Self> {
        Self::start_with(1, "", &[])
    }

    /// Starts an ensemble of three and waits until all of them serve.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn ensemble() -> io::Result<Self> {
        Self::start_with(3, "", &[])
    }

    /// Starts `count` members with further lines for `zoo.cfg`, which override ours, and further options for Java.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start_with(count: usize, settings: &str, java_options: &[&str]) -> io::Result<Self> {
        if let Some(jar) = JARS.iter().find(|jar| !Path::new(jar).exists()) {
            let text = format!("{jar} is missing; install zookeeper and libslf4j-java");
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        on_free_ports(|| {
            let server = Self::configured(count, settings, java_options)?;
            server.run().map(|()| server)
        })
    }

    /// Starts a server with an additional TLS port, and returns the server and that port's address. The server presents
    /// the certificate `server`, and requires a client certificate that `ca` has signed.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start_with_tls(certificates: &Certificates) -> io::Result<(Self, SocketAddr)> {
        let read = |name| fs::read(certificates.file(name));
        let (keys, trusted) = (certificates.file("keystore.pem"), certificates.file("ca.pem"));
        fs::write(&keys, [read("server.key")?, read("server.pem")?].concat())?;
        on_free_ports(|| {
            let secure = free_addresses(1)?[0];
            let settings = format!(
                "secureClientPort={}\nsecureClientPortAddress=127.0.0.1\n\
                 serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
                 ssl.keyStore.location={keys}\nssl.trustStore.location={trusted}\n",
                secure.port()
            );
            let server = Self::configured(1, &settings, &[])?;
            server.run()?;
            server.members[0].process.wait_until(|| TcpStream::connect(secure).is_ok())?;
            Ok((server, secure))
        })
    }

    /// Splits an ensemble, so that each member can fail alone.
    #[must_use]
    pub fn into_members(self) -> Vec<Self> {
        self.members.into_iter().map(|member| Self { members: vec![member] }).collect()
    }

    /// Returns the data directory of the first member.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.members[0].process.data()
    }

    /// Returns the address of the server, or of the first member of an ensemble.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.members[0].address
    }

    /// Sends a four-letter command to the first member, and returns the answer.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be reached.
    pub fn four_letters(&self, word: &str) -> io::Result<String> {
        exchange(self.address(), word, TIMEOUT)
    }

    /// Configures `count` members on free ports, without starting them.
    fn configured(count: usize, settings: &str, java_options: &[&str]) -> io::Result<Self> {
        let addresses = free_addresses(3 * count)?;
        let (clients, peers) = addresses.split_at(count);
        // A single server gets no list of peers, so that it runs in standalone mode.
        let peers = peers.chunks(2).enumerate().filter(|_| count > 1);
        let peers: String = peers
            .map(|(id, ports)| format!("server.{id}=127.0.0.1:{}:{}\n", ports[0].port(), ports[1].port()))
            .collect();
        let mut members = Vec::new();
        for (id, &address) in clients.iter().enumerate() {
            let process = ServerProcess::new("zookeeper")?;
            let folder = process.folder();
            fs::write(folder.join("zoo.cfg"), configuration(folder, address, &peers) + settings)?;
            members.push(Member { id, address, java_options: owned(java_options), process });
        }
        Ok(Self { members })
    }

    /// Starts all members before waiting for any, because a member does not serve requests without a quorum.
    fn run(&self) -> io::Result<()> {
        self.members.iter().try_for_each(Member::spawn)?;
        self.members.iter().try_for_each(|member| member.process.wait_until(|| member.serves()))
    }
}

impl Member {
    fn spawn(&self) -> io::Result<()> {
        fs::create_dir_all(self.process.data())?;
        fs::write(self.process.data().join("myid"), self.id.to_string())?;
        let mut command = guarded("java");
        command.args(["-Xms16m", "-Xmx128m", "-XX:+UseSerialGC"]);
        command.args(["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]);
        command.args(["-Djava.net.preferIPv4Stack=true", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
        command.args(&self.java_options);
        let jars = format!("{}:{NETTY_CODEC}", JARS.join(":"));
        command.args(["-cp", &jars, MAIN_CLASS]);
        command.arg(self.process.folder().join("zoo.cfg"));
        self.process.spawn(command)
    }

    fn serves(&self) -> bool {
        exchange(self.address, "srvr", Duration::from_secs(1)).is_ok_and(|answer| answer.contains("Mode:"))
    }
}

impl Server for ZooKeeper {
    fn url(&self, link: Option<SocketAddr>) -> String {
        let addresses = match link {
            Some(link) => link.to_string(),
            None => {
                self.members.iter().map(|member| member.address.to_string()).collect::<Vec<_>>().join(",")
            }
        };
        format!("zookeeper://{addresses}/suite/locks?tick={}ms&connect_timeout=5s", Self::TICK.as_millis())
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.address())
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::Start => self.run(),
            ServerAction::StartEmpty => {
                for member in &self.members {
                    fs::remove_dir_all(member.process.data())?;
                }
                self.run()
            }
            _ => self.members.iter().try_for_each(|member| member.process.act(action)),
        }
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        words.iter().map(|word| self.four_letters(word)).collect()
    }

    fn version(&self) -> Option<String> {
        first_number(self.four_letters("srvr").ok()?.as_bytes())
    }
}

fn configuration(folder: &Path, address: SocketAddr, peers: &str) -> String {
    let tick = ZooKeeper::TICK.as_millis();
    // Use generous limits: elections are slow on a loaded machine, and a stopped member must stay in the
    // ensemble.
    format!(
        "tickTime={tick}\ndataDir={}/data\nclientPort={}\nclientPortAddress=127.0.0.1\n\
         admin.enableServer=false\n4lw.commands.whitelist=*\nmaxClientCnxns=0\nforceSync=no\npreAllocSize=64\n\
         initLimit=200\nsyncLimit=40\nminSessionTimeout={}\nmaxSessionTimeout=600000\n{peers}",
        folder.display(),
        address.port(),
        2 * tick
    )
}
