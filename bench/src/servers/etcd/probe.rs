//! Connects to etcd, and describes the server for the report.

use std::collections::BTreeMap;

use async_trait::async_trait;
use etcd_client::Client;
use polylock::backend::{Address, etcd::EtcdOptions};

use crate::{
    failure::Result,
    probe::{Commands, Probe},
    results,
    servers::stream::ask,
    target::Target,
};

pub(crate) struct Etcd {
    client: Client,
    target: Target,
}

/// Connects with the same options as polylock's backend.
pub(crate) async fn dial(target: &Target) -> Result<Client> {
    Ok(EtcdOptions::from_url(target.backend_url()?)?.driver_client().await?)
}

impl Etcd {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        Ok(Self { client: dial(target).await?, target: target.clone() })
    }
}

#[async_trait]
impl Probe for Etcd {
    async fn describe(&mut self) -> Result<results::Server> {
        let version = self.client.status().await?.version().to_owned();
        let members = self.client.member_list().await?.members().len();
        Ok(results::Server {
            backend: "etcd".into(),
            url: self.target.shown(),
            version,
            durability: "log synced before each answer".into(),
            topology: if members == 1 { "one member".into() } else { format!("{members} members") },
        })
    }

    /// Counts the gRPC messages that all members in the URL have received. Each message of a stream counts.
    async fn commands(&mut self) -> Option<Commands> {
        let addresses = self.target.addresses(2379).ok()?;
        let mut commands = Commands::default();
        for address in addresses {
            for (kind, count) in received(&metrics(&self.target, &address).await?) {
                commands.total += count;
                *commands.by_kind.entry(kind).or_default() += count;
            }
        }
        Some(commands)
    }
}

async fn metrics(target: &Target, address: &Address) -> Option<String> {
    let answer = ask(target, address, "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await;
    answer.filter(|answer| answer.starts_with("HTTP/1.0 200"))
}

/// Sums the metrics of the form `grpc_server_msg_received_total{grpc_method="Txn",…} 12` by method.
fn received(text: &str) -> BTreeMap<String, f64> {
    let mut counts = BTreeMap::new();
    for line in text.lines() {
        let Some(rest) = line.strip_prefix("grpc_server_msg_received_total{") else { continue };
        let method = rest.split("grpc_method=\"").nth(1).and_then(|rest| rest.split('"').next());
        let count = rest.rsplit_once(' ').and_then(|(_, count)| count.parse::<f64>().ok());
        if let (Some(method), Some(count)) = (method, count)
            && count > 0.0
        {
            *counts.entry(method.to_owned()).or_default() += count;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_by_method() {
        let text = "# HELP x\n\
            grpc_server_msg_received_total{grpc_method=\"Txn\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 12\n\
            grpc_server_msg_received_total{grpc_method=\"Watch\",grpc_service=\"a\",grpc_type=\"bidi_stream\"} 1.5e+02\n\
            grpc_server_msg_received_total{grpc_method=\"Put\",grpc_service=\"a\",grpc_type=\"unary\"} 0\n";
        assert_eq!(received(text), [("Txn".into(), 12.0), ("Watch".into(), 150.0)].into());
    }
}
