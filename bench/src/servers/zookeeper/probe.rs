//! Connects to ZooKeeper, and describes the server for the report.

use std::time::Duration;

use async_trait::async_trait;
use polylock::backend::{Address, zookeeper::ZookeeperOptions};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::{
    failure::Result,
    probe::{Commands, Probe},
    results,
    servers::{login, stream::ask},
    target::Target,
};

const SESSION: Duration = Duration::from_secs(40);

pub(crate) struct ZooKeeper {
    target: Target,
}

/// Opens a session, and returns it with the ACLs for the nodes that it creates.
pub(crate) async fn dial(target: &Target) -> Result<(Client, Acls<'static>)> {
    let (connector, servers) = ZookeeperOptions::from_url(target.backend_url()?)?.driver_connector().await?;
    let acls = if login::of(target)?.user.is_some() { Acls::creator_all() } else { Acls::anyone_all() };
    Ok((connector.with_session_timeout(SESSION).connect(&servers).await?, acls))
}

/// Returns the parent node of all of this run's data.
pub(crate) fn base(target: &Target) -> Result<String> {
    Ok(format!("/{}", target.backend_url()?.authority()?.path))
}

/// Creates a node and its ancestors, if they are missing.
pub(crate) async fn make(client: &Client, path: &str, acls: Acls<'static>) -> Result {
    match client.mkdir(path, &CreateMode::Persistent.with_acls(acls)).await {
        Ok(()) | Err(Error::NodeExists) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl ZooKeeper {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        // Open a session to check that the servers can be reached, because ZooKeeper's four-letter commands may be
        // disabled.
        dial(target).await?;
        Ok(Self { target: target.clone() })
    }
}

#[async_trait]
impl Probe for ZooKeeper {
    async fn describe(&mut self) -> Result<results::Server> {
        let addresses = self.target.addresses(2181)?;
        let mut told = None;
        for address in &addresses {
            told = told.or(srvr(&self.target, address).await);
        }
        let told = told.unwrap_or_default();
        let field = |key: &str| told.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);
        let version = field("Zookeeper version:").and_then(|text| text.split(['-', ',']).next());
        let topology = match field("Mode:") {
            Some("standalone") => "one server".into(),
            Some(_) => format!("{} servers", addresses.len()),
            None => "not told".into(),
        };
        Ok(results::Server {
            backend: "zookeeper".into(),
            url: self.target.shown(),
            version: version.unwrap_or("not told").into(),
            durability: "log written before each answer; whether it is synced, the server does not tell"
                .into(),
            topology,
        })
    }

    /// Counts packets, including pings.
    async fn commands(&mut self) -> Option<Commands> {
        let addresses = self.target.addresses(2181).ok()?;
        let mut commands = Commands::default();
        for address in &addresses {
            let told = srvr(&self.target, address).await?;
            let received = told.lines().find_map(|line| line.strip_prefix("Received:"));
            commands.total += received?.trim().parse::<f64>().ok()?;
        }
        commands.by_kind.insert("packets".into(), commands.total);
        Some(commands)
    }
}

async fn srvr(target: &Target, address: &Address) -> Option<String> {
    ask(target, address, "srvr").await.filter(|answer| answer.contains("Mode:"))
}
