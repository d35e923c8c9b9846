use std::{io, net::SocketAddr, time::Duration};

use crate::link::Link;

/// A TCP proxy that adds latency to a server's connections. Dropping it resets its connections.
#[derive(Debug)]
pub struct Distance {
    link: Link,
    address: SocketAddr,
}

impl Distance {
    /// Starts a proxy that adds `round_trip` to each round trip to `server`.
    ///
    /// # Errors
    ///
    /// Returns an error if no port is available.
    pub fn to(server: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let link = Link::to(server)?;
        let distance = Self { address: link.address().unwrap_or(server), link };
        distance.set(round_trip);
        Ok(distance)
    }

    /// Returns the address that clients connect to.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Changes the time of a round trip, for open connections too.
    pub fn set(&self, round_trip: Duration) {
        self.link.set_round_trip(round_trip);
    }
}
