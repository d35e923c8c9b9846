use std::fmt;

use lock_core::{
    Error, Result,
    backend::{Address, Authority, Url},
};

use super::{SentinelOptions, endpoint::Endpoint};
use crate::url::{
    DATABASE_KEYS, ONLY_DATABASE_0,
    scheme::{Topology, scheme},
    take_once,
};

const PORT: u16 = 6379;

/// The configured addresses: of one server, of its sentinels, or of a cluster.
#[derive(Clone, Debug)]
pub(crate) enum Servers {
    One(Endpoint),
    Sentinels(SentinelOptions),
    /// One or more nodes of a cluster, from which the client discovers the others.
    Cluster(Vec<Address>),
}

impl Servers {
    /// Returns a single server on the default port.
    pub(crate) fn one(host: impl Into<String>) -> Self {
        Self::One(Address::new(host, PORT).into())
    }

    pub(crate) fn cluster(nodes: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        let nodes = nodes.into_iter().map(|node| Address::parse(node.as_ref(), PORT));
        match nodes.collect::<Option<Vec<_>>>() {
            Some(nodes) if !nodes.is_empty() => Ok(Self::Cluster(nodes)),
            _ => Err(Error::invalid_input(
                "a Redis Cluster needs nodes in the form host, host:port or [IPv6]:port",
            )),
        }
    }

    /// Takes the servers and the database number out of a URL. `tls` says whether the servers use TLS.
    pub(super) fn from_url(
        url: &mut Url,
        authority: &Authority,
        topology: Topology,
        tls: bool,
    ) -> Result<(Self, u16)> {
        let Authority { servers, path, .. } = authority;
        let scheme = scheme(tls);
        if topology != Topology::Sentinel
            && let Some(key) = SentinelOptions::URL_KEYS.iter().find(|key| url.option(key).is_some())
        {
            return Err(url.invalid(&format!("`{key}` needs a {scheme}-sentinel:// URL")));
        }
        match topology {
            Topology::Sentinel => {
                let (name, database) = path.split_once('/').unwrap_or((path, ""));
                let sentinels = SentinelOptions::from_url(url, servers, name, tls)?;
                Ok((Self::Sentinels(sentinels), take_database(url, database, "")?))
            }
            Topology::Cluster => {
                let nodes = Address::parse_list(servers, PORT)
                    .ok_or_else(|| url.invalid(&format!("expected {scheme}-cluster://host,host:port,…")))?;
                if take_database(url, path, "")? != 0 {
                    return Err(url.invalid(ONLY_DATABASE_0));
                }
                Ok((Self::Cluster(nodes), 0))
            }
            Topology::Unix if path.is_empty() || !matches!(&**servers, "" | "localhost") => {
                Err(url.invalid(&format!("expected {}:///path/to/redis.sock", url.scheme())))
            }
            Topology::Unix => {
                // django-environ appends the database number to the socket's path.
                let parts = path.rsplit_once(':').filter(|_| url.scheme() == "rediscache");
                let (path, database) = parts.unwrap_or((path, ""));
                Ok((Self::One(Endpoint::Unix(format!("/{path}").into())), take_database(url, database, "")?))
            }
            Topology::One | Topology::Quorum => {
                let server = Address::parse(servers, PORT).ok_or_else(|| {
                    url.invalid("the server must have the form host, host:port or [IPv6]:port")
                })?;
                let hint = format!(
                    "; the URL of a server behind Redis Sentinel is {scheme}-sentinel://SENTINEL,…/NAME"
                );
                Ok((Self::One(server.into()), take_database(url, path, &hint)?))
            }
        }
    }
}

/// Returns the number of the database, from the path, the option `db`, or Celery's `virtual_host`.
fn take_database(url: &mut Url, path: &str, hint: &str) -> Result<u16> {
    let path = Some(path.trim_end_matches('/').to_owned()).filter(|path| !path.is_empty());
    let number = take_once(url, "database", path, DATABASE_KEYS)?.map_or(Ok(0), |number| number.parse());
    number.map_err(|_| url.invalid(&format!("the database must be a number{hint}")))
}

impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(server) => server.fmt(f),
            Self::Sentinels(sentinels) => sentinels.fmt(f),
            Self::Cluster(nodes) => {
                let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
                write!(f, "the cluster of {}", nodes.join(", "))
            }
        }
    }
}
