use lock_core::backend::Url;

/// A parsed URL scheme, such as `rediss-cluster` or `valkey`.
pub(crate) struct Scheme {
    pub(crate) topology: Topology,
    /// The same scheme without TLS.
    pub(super) plain: String,
    /// The same scheme with TLS.
    pub(super) secure: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topology {
    One,
    Unix,
    Sentinel,
    Cluster,
    Quorum,
}

impl Scheme {
    pub(crate) fn of(url: &Url) -> Self {
        let scheme = url.scheme();
        let suffix = scheme.find(['-', '+']).map_or("", |start| &scheme[start..]);
        let topology = match scheme.rsplit(['-', '+']).next() {
            Some("unix" | "socket") => Topology::Unix,
            // django-environ uses `rediscache` for both hosts and sockets, so a URL without a host means a Unix socket.
            Some("rediscache") if url.rest().starts_with("///") => Topology::Unix,
            Some("sentinel") => Topology::Sentinel,
            Some("cluster") => Topology::Cluster,
            Some("quorum") => Topology::Quorum,
            _ => Topology::One,
        };
        let product = if scheme.starts_with("valkey") { "valkey" } else { "redis" };
        Self { topology, plain: format!("{product}{suffix}"), secure: format!("{product}s{suffix}") }
    }
}

/// Returns `redis` or `rediss` for a URL that an error recommends, so that the advice never turns TLS off.
pub(crate) fn scheme(tls: bool) -> &'static str {
    if tls { "rediss" } else { "redis" }
}
