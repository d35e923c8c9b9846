//! The registry of the backends that have a probe and drivers. Any other backend is measured with polylock alone.

pub(crate) mod contenders;
mod external;
mod left_out;

use futures_util::future::BoxFuture;
use polylock::backend::Address;

use crate::{contender::driver::Driver, failure::Result, probe::Probe, process, servers, target::Target};

type Connecting<'a> = BoxFuture<'a, Result<Box<dyn Probe>>>;

struct Backend {
    name: &'static str,
    probe: fn(&Target) -> Connecting<'_>,
    /// The contenders that use this server's client library instead of polylock.
    drivers: &'static [Driver],
    /// The default port, which is used to find the server's processes. `None` for a store of documents.
    usual_port: Option<u16>,
}

const ALL: &[Backend] = &[
    #[cfg(feature = "redis")]
    Backend {
        name: "redis",
        probe: |target| Box::pin(boxed(servers::redis::probe::Redis::connect(target))),
        drivers: &servers::redis::drivers::ALL,
        usual_port: Some(6379),
    },
    #[cfg(feature = "etcd")]
    Backend {
        name: "etcd",
        probe: |target| Box::pin(boxed(servers::etcd::probe::Etcd::connect(target))),
        drivers: &servers::etcd::drivers::ALL,
        usual_port: Some(2379),
    },
    #[cfg(feature = "zookeeper")]
    Backend {
        name: "zookeeper",
        probe: |target| Box::pin(boxed(servers::zookeeper::probe::ZooKeeper::connect(target))),
        drivers: &servers::zookeeper::drivers::ALL,
        usual_port: Some(2181),
    },
    #[cfg(feature = "mysql")]
    Backend {
        name: "mysql",
        probe: |target| Box::pin(boxed(servers::mysql::probe::Mysql::connect(target))),
        drivers: &servers::mysql::drivers::ALL,
        usual_port: Some(3306),
    },
    #[cfg(feature = "postgres")]
    Backend {
        name: "postgres",
        probe: |target| Box::pin(boxed(servers::postgres::probe::Postgres::connect(target))),
        drivers: &servers::postgres::drivers::ALL,
        usual_port: Some(5432),
    },
    #[cfg(feature = "kubernetes")]
    Backend {
        name: "kubernetes",
        probe: |target| Box::pin(boxed(async { Ok(servers::kubernetes::probe::Kubernetes(target.clone())) })),
        drivers: &servers::kubernetes::drivers::ALL,
        usual_port: None,
    },
    #[cfg(feature = "s3")]
    Backend {
        name: "s3",
        probe: |target| Box::pin(boxed(async { Ok(servers::s3::probe::S3(target.clone())) })),
        drivers: &servers::s3::drivers::ALL,
        usual_port: None,
    },
];

/// Connects to the server of a target.
pub(crate) async fn probe(target: &Target) -> Result<Box<dyn Probe>> {
    match find(target.backend()) {
        Some(backend) => (backend.probe)(target).await,
        None => Ok(Box::new(servers::none::NoServer::new(target))),
    }
}

/// Returns the process IDs of the target's servers, if they run on this machine.
pub(crate) async fn processes(target: &Target) -> Vec<u32> {
    let Some(port) = find(target.backend()).and_then(|backend| backend.usual_port) else {
        return Vec::new();
    };
    let addresses = match target.backend() {
        #[cfg(feature = "redis")]
        "redis" => servers::redis::connection::holders(target).await,
        _ => target.addresses(port),
    };
    let listening = |address: &Address| process::listening(&address.host, address.port);
    let mut found: Vec<_> = addresses.unwrap_or_default().iter().flat_map(listening).collect();
    found.sort_unstable();
    found.dedup();
    found
}

fn find(name: &str) -> Option<&'static Backend> {
    ALL.iter().find(|backend| backend.name == name)
}

/// Returns `true` for a store of documents, whose requests are slow or cost money.
pub(crate) fn is_store(name: &str) -> bool {
    find(name).is_some_and(|backend| backend.usual_port.is_none())
}

#[allow(dead_code, reason = "a build without servers has no probe")]
async fn boxed<P: Probe + 'static>(probe: impl Future<Output = Result<P>> + Send) -> Result<Box<dyn Probe>> {
    Ok(Box::new(probe.await?))
}
