use std::time::Duration;

use lock_core::backend::Moment;

/// The periods in which injected faults kept clients from reaching the server.
#[derive(Debug, Default)]
pub(super) struct Outages(Vec<Outage>);

#[derive(Clone, Copy, Debug)]
struct Outage {
    /// The affected client, or `None` for all clients.
    client: Option<usize>,
    from: Moment,
    until: Option<Moment>,
}

impl Outages {
    pub(super) fn begin(&mut self, client: Option<usize>, from: Moment) {
        self.0.push(Outage { client, from, until: None });
    }

    /// Adds an outage that has already ended.
    pub(super) fn add(&mut self, client: Option<usize>, from: Moment, until: Moment) {
        self.0.push(Outage { client, from, until: Some(until) });
    }

    /// Ends every outage.
    pub(super) fn end(&mut self, until: Moment) {
        for outage in &mut self.0 {
            outage.until.get_or_insert(until);
        }
    }

    pub(super) fn is_any(&self) -> bool {
        self.0.iter().any(|outage| outage.until.is_none())
    }

    /// Returns how long the client was cut off between `from` and `until`.
    pub(super) fn length(&self, client: usize, from: Moment, until: Moment) -> Duration {
        self.of(client)
            .map(|outage| outage.until.unwrap_or(until).min(until).saturating_since(outage.from.max(from)))
            .sum()
    }

    /// Returns when the client's last outage ended, `now` if the outage continues, or `None` if there was no outage.
    pub(super) fn last(&self, client: usize, now: Moment) -> Option<Moment> {
        self.of(client).map(|outage| outage.until.unwrap_or(now)).max()
    }

    fn of(&self, client: usize) -> impl Iterator<Item = &Outage> {
        self.0.iter().filter(move |outage| outage.client.is_none_or(|which| which == client))
    }
}
