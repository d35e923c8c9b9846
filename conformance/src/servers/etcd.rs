use std::{
    env, fs, io,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::Command,
    time::Duration,
};

use super::{ServerProcess, TIMEOUT, exchange, free_addresses, on_free_ports, output_of, owned, version_of};
use crate::{Need, Server, ServerAction, process::guarded};

/// A single etcd member or a cluster, running on free local ports with its data in memory.
///
/// A client behind a link connects only to the first member. Other clients get the addresses of all members.
/// Actions that stop, continue, kill or start the server apply to all members.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    clients: SocketAddr,
    program: String,
    arguments: Vec<String>,
    process: ServerProcess,
}

impl Etcd {
    /// The faults and features that this server supports.
    pub const OFFERS: &'static [Need] =
        &[Need::Wire, Need::ServerProcess, Need::DeleteRecord, Need::ChangePassword, Need::Members];

    /// Starts the `etcd` that is installed, and waits until it is healthy.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start() -> io::Result<Self> {
        Self::start_with("etcd", 1, &[])
    }

    /// Starts three members of this program, and waits until all of them are healthy.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn cluster(program: &str) -> io::Result<Self> {
        Self::start_with(program, 3, &[])
    }

    /// Starts `count` members of this program with further options. With `--cert-file` or `--auto-tls`, clients
    /// need TLS.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn start_with(program: &str, count: usize, options: &[&str]) -> io::Result<Self> {
        on_free_ports(|| {
            let addresses = free_addresses(2 * count)?;
            let (clients, peers) = addresses.split_at(count);
            let members = clients.iter().zip(peers);
            let members =
                members.map(|(&clients, &peer)| Member::new(program, clients, peer, peers, options));
            let server = Self { members: members.collect::<io::Result<_>>()? };
            server.run().map(|()| server)
        })
    }

    /// Starts etcd's gRPC proxy in front of the first member, and waits until it is healthy.
    ///
    /// # Errors
    ///
    /// Returns an error if the proxy cannot be started. The error includes the end of its log.
    pub fn proxy(&self) -> io::Result<Self> {
        on_free_ports(|| {
            let (clients, process) = (free_addresses(1)?[0], ServerProcess::new("etcd-server")?);
            let mut arguments = owned(&["grpc-proxy", "start"]);
            arguments.extend([
                format!("--endpoints={}", self.address()),
                format!("--listen-addr={clients}"),
                format!("--advertise-client-url={clients}"),
                format!("--data-dir={}", process.data().display()),
            ]);
            let program = self.members[0].program.clone();
            let proxy = Self { members: vec![Member { clients, program, arguments, process }] };
            proxy.run().map(|()| proxy)
        })
    }

    /// Returns the path of etcd 3.5 or later, from `POLYLOCK_ETCD`. The system's `etcd` may be older.
    ///
    /// # Errors
    ///
    /// Returns an error if the variable is not set.
    pub fn newer() -> io::Result<String> {
        env::var("POLYLOCK_ETCD").map_err(|_| io::Error::other("set POLYLOCK_ETCD to the path of etcd 3.5"))
    }

    /// Splits a cluster, so that each member can fail alone.
    #[must_use]
    pub fn into_members(self) -> Vec<Self> {
        self.members.into_iter().map(|member| Self { members: vec![member] }).collect()
    }

    /// Returns the address of the first member.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.members[0].clients
    }

    /// Returns the data directory of the first member.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.members[0].process.data()
    }

    /// Returns `etcdctl`, with the first member as its endpoint.
    #[must_use]
    pub fn etcdctl(&self) -> Command {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &self.address().to_string()]);
        command.args(["--dial-timeout=60s", "--command-timeout=60s"]);
        command
    }

    /// Returns the metrics of the first member, in the text format of Prometheus.
    ///
    /// # Errors
    ///
    /// Returns an error if the member does not answer.
    pub fn metrics(&self) -> io::Result<String> {
        exchange(self.address(), "GET /metrics HTTP/1.0\r\n\r\n", TIMEOUT)
    }

    /// Starts all members before waiting for any, because a member is not healthy without a quorum.
    fn run(&self) -> io::Result<()> {
        for member in &self.members {
            let mut command = guarded(&member.program);
            command.args(&member.arguments);
            member.process.spawn(command)?;
        }
        self.members.iter().try_for_each(|member| member.process.wait_until(|| member.is_healthy()))
    }
}

impl Member {
    fn new(
        program: &str,
        clients: SocketAddr,
        peer: SocketAddr,
        peers: &[SocketAddr],
        options: &[&str],
    ) -> io::Result<Self> {
        let process = ServerProcess::new("etcd-server")?;
        let scheme = if has_tls(options) { "https" } else { "http" };
        let cluster: Vec<_> = peers.iter().map(|peer| format!("n{}=http://{peer}", peer.port())).collect();
        let mut arguments = vec![
            format!("--name=n{}", peer.port()),
            format!("--data-dir={}", process.data().display()),
            format!("--listen-client-urls={scheme}://{clients}"),
            format!("--advertise-client-urls={scheme}://{clients}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster={}", cluster.join(",")),
        ];
        // Shorten the election timeout. With the default of one second, the shortest lease would be two seconds.
        arguments.extend(owned(&["--heartbeat-interval=50", "--election-timeout=500", "--log-level=error"]));
        arguments.extend(owned(options));
        Ok(Self { clients, program: program.to_owned(), arguments, process })
    }

    /// Returns `true` if the member reports that it is healthy. With TLS, this checks only that the port is open.
    fn is_healthy(&self) -> bool {
        if has_tls(&self.arguments) {
            return TcpStream::connect(self.clients).is_ok();
        }
        let answer = exchange(self.clients, "GET /health HTTP/1.0\r\n\r\n", Duration::from_secs(1));
        answer.is_ok_and(|answer| answer.contains(r#""health":"true""#))
    }
}

fn has_tls(options: &[impl AsRef<str>]) -> bool {
    options.iter().any(|option| matches!(option.as_ref(), "--cert-file" | "--auto-tls"))
}

impl Server for Etcd {
    fn url(&self, link: Option<SocketAddr>) -> String {
        let addresses: Vec<_> = match link {
            Some(link) => vec![link.to_string()],
            None => self.members.iter().map(|member| member.clients.to_string()).collect(),
        };
        match self.members[0].process.password_file().url_option() {
            Some(option) => format!("etcd://locks@{}?{option}", addresses.join(",")),
            None => format!("etcd://{}", addresses.join(",")),
        }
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
            ServerAction::DeleteRecord(lock) => {
                self.command(&["del", "--prefix", &format!("{lock}/")]).map(drop)
            }
            _ => self.members.iter().try_for_each(|member| member.process.act(action)),
        }
    }

    fn change_password(&self) -> io::Result<()> {
        let process = &self.members[0].process;
        if self.command(&["user", "list"]).is_ok() {
            for user in ["root", "locks"] {
                self.command(&["user", "add", &format!("{user}:{user}")])?;
                self.command(&["user", "grant-role", user, "root"])?;
            }
            self.command(&["auth", "enable"])?;
        }
        process.password_file().change(|new| {
            let input = process.data().with_file_name("new-password");
            fs::write(&input, format!("{new}\n"))?;
            let change = ["--user=root:root", "user", "passwd", "locks", "--interactive=false"];
            output_of(self.etcdctl().args(change).stdin(fs::File::open(input)?))
        })
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        output_of(self.etcdctl().args(words))
    }

    fn version(&self) -> Option<String> {
        version_of(&self.members[0].program)
    }
}
