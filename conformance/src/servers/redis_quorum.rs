use std::{io, net::SocketAddr};

use super::Redis;
use crate::{Need, Server, ServerAction};

/// Independent Redis servers, whose clients need a majority of them.
///
/// Actions apply to all servers. Use [`servers`](Self::servers) to make only some of them fail.
#[derive(Debug)]
pub struct RedisQuorum {
    servers: Vec<Redis>,
}

impl RedisQuorum {
    /// The faults and features that these servers support. Data loss is left out, because tokens would decrease only
    /// if the clients' clocks differ.
    pub const OFFERS: &'static [Need] =
        &[Need::ServerProcess, Need::DeleteRecord, Need::KillClients, Need::Members];

    /// Starts `number` servers with these options, and waits until they answer.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn start(number: usize, options: &[&str]) -> io::Result<Self> {
        Ok(Self { servers: (0..number).map(|_| Redis::start(options)).collect::<io::Result<_>>()? })
    }

    /// Returns the servers, in the order of the URL.
    pub fn servers(&self) -> &[Redis] {
        &self.servers
    }
}

impl Server for RedisQuorum {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        let servers: Vec<_> = self.servers.iter().map(|server| server.address().to_string()).collect();
        format!("redis-quorum://{}", servers.join(","))
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        self.servers.iter().try_for_each(|server| server.act(action))
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        let answers = self.servers.iter().map(|server| server.command(words));
        let mut answers = answers.collect::<io::Result<Vec<_>>>()?;
        answers.retain(|answer| !answer.is_empty());
        Ok(answers.join("\n"))
    }

    fn version(&self) -> Option<String> {
        self.servers[0].version()
    }
}
