//! The connection between one client and the server, with fault injection.
//!
//! If the server uses TCP, each link is a TCP proxy. Otherwise it is a [`Gate`] between the core and the
//! backend. Both support the same faults.

mod gate;
mod requests;
mod state;
#[cfg(test)]
mod tests;
mod wire;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use gate::Gate;
pub(crate) use requests::{Requests, Tapped};
use state::{Shared, State};

/// The direction of the traffic that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
    Both,
}

/// The link of one client.
#[derive(Debug)]
pub(crate) struct Link {
    shared: Arc<Shared>,
    /// The proxy's address, or `None` if the link uses a [`Gate`].
    address: Option<SocketAddr>,
    _proxy: Option<AbortOnDropHandle<()>>,
}

impl Link {
    /// Starts a proxy in front of the server at this address.
    pub(crate) fn to(server: SocketAddr) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let (address, proxy) = wire::listen(server, shared.clone())?;
        Ok(Self { shared, address: Some(address), _proxy: Some(proxy) })
    }

    /// Creates a link for a client that does not use TCP. Wrap the backend in a [`Gate`] to use it.
    pub(crate) fn without_wire() -> Self {
        Self { shared: Arc::default(), address: None, _proxy: None }
    }

    /// Returns a second handle to this link, which does not keep its proxy running.
    pub(crate) fn handle(&self) -> Self {
        Self { shared: self.shared.clone(), address: self.address, _proxy: None }
    }

    /// Returns the address of the proxy, if there is one.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Resets every connection. Data in flight is lost in both directions. New connections are accepted.
    pub(crate) fn cut(&self) {
        self.shared.change(State::cut);
    }

    /// Silently holds back all data in this direction. It arrives when the link [heals](Self::heal), unless
    /// the link is [cut](Self::cut) first.
    pub(crate) fn blackhole(&self, way: Direction) {
        self.shared.change(|state| state.flows(way, |flow| flow.held = true));
    }

    /// Silently drops all further data of the existing connections, like a firewall that has forgotten them.
    pub(crate) fn forget_connections(&self) {
        self.shared.forget.notify_waiters();
    }

    /// Delays all data in this direction by `delay`.
    pub(crate) fn delay(&self, way: Direction, delay: Duration) {
        self.shared.change(|state| state.flows(way, |flow| flow.delay = delay));
    }

    /// Sets the latency that the proxy adds to each round trip. Unlike a fault, the latency stays when the link heals.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.shared.change(|state| state.one_way = round_trip / 2);
    }

    /// Resets all existing and new connections until the link heals.
    pub(crate) fn down(&self) {
        self.shared.change(|state| {
            state.refusing = true;
            state.cut();
        });
    }

    /// Forwards the next request, and then cuts the link instead of delivering the reply.
    pub(crate) fn lose_next_reply(&self) {
        self.shared.change(|state| state.lose_reply = true);
    }

    /// Forwards `requests` more requests, and then cuts the link.
    pub(crate) fn cut_after_requests(&self, requests: u64) {
        self.shared.change(|state| state.cut_after = Some(requests));
    }

    /// Holds back all requests, starting with the next one whose first word is `word`.
    pub(crate) fn hold_from(&self, word: &'static str) {
        self.shared.change(|state| state.hold_from = Some(word));
    }

    /// Delivers the replies to `requests` more requests, and then holds back all further replies.
    pub(crate) fn blackhole_replies_after(&self, requests: u64) {
        self.shared.change(|state| state.answered = Some(requests));
    }

    /// Ends every fault.
    pub(crate) fn heal(&self) {
        self.shared.change(State::heal);
    }

    /// Ends every fault, but delivers the data held on existing connections only after `late`, so new
    /// connections overtake it. The data is discarded if the client resets its connection first.
    pub(crate) fn heal_late(&self, late: Duration) {
        self.shared.change(|state| {
            state.heal();
            state.late = late;
        });
    }

    /// Returns the counts of the client's traffic so far.
    pub(crate) fn requests(&self) -> Requests {
        self.shared.requests.borrow().clone()
    }

    /// Returns copies of the requests that the client sends to a proxy from now on.
    pub(crate) fn tap(&self) -> mpsc::UnboundedReceiver<Tapped> {
        let (sender, receiver) = mpsc::unbounded_channel();
        *self.shared.tap.lock() = Some(sender);
        receiver
    }

    /// Waits until the client's requests satisfy `condition`.
    pub(crate) async fn sent(&self, condition: impl FnMut(&Requests) -> bool) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.shared.requests.subscribe().wait_for(condition).await;
    }

    /// Returns how often the link was cut, either explicitly or to lose a reply.
    pub(crate) fn cuts(&self) -> u64 {
        self.shared.state.borrow().cuts
    }

    /// Waits until the link has been cut more than `cuts` times.
    pub(crate) async fn cut_more_than(&self, cuts: u64) {
        self.shared.cut_more_than(cuts).await;
    }
}
