//! The tasks of a client that take part in an election.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use lock_core::{
    backend::Shares,
    recipes::{Election, Leadership},
};
use tokio::time::sleep;

use super::{
    client::{Client, RETRY_AFTER},
    event::{ElectionEvent, Event, now},
    event_writer::Entry,
};

/// The lock of the election.
pub(super) const ELECTION: &str = "election";

/// The maximum time for which a leader stays in office, except for the last leader of a round.
const TERM: Duration = Duration::from_millis(600);

impl Client {
    /// Campaigns again and again, each time with another address.
    pub(super) async fn campaign(self: Arc<Self>, mut rng: Rng) {
        let election = Election::new(self.lock(ELECTION));
        for number in 0_u64.. {
            let entry = self.event_writer.attempt();
            let address = format!("round-{}.client-{}:{number}", self.work.round, self.number);
            entry.write(Event::Election(ElectionEvent::Campaigns { address: address.clone() }));
            match self.stop.run_until_cancelled(election.campaign(&address)).await {
                Some(Ok(leadership)) => self.lead(entry, leadership, address, &mut rng).await,
                Some(Err(error)) => self.recipe_failed(entry, ELECTION, &error),
                None => return,
            }
            sleep(RETRY_AFTER.mul_f64(rng.f64())).await;
        }
    }

    async fn lead(&self, entry: Entry<'_>, leadership: Leadership, address: String, rng: &mut Rng) {
        let (token, at, left) = (leadership.fencing_token(), now(), leadership.remaining());
        // Report nothing if the lease has already ended, which can happen while the campaign publishes the address.
        if left.is_zero() {
            return;
        }
        entry.holds(ELECTION, Shares::ALL, token, at, left);
        entry.write(Event::Election(ElectionEvent::Leads { token: token.value(), address }));
        let term = TERM.mul_f64(rng.f64());
        let over = async {
            sleep(term).await;
            // Keep leading until the round ends, so that every observer must learn of the last leader.
            if self.finish.is_cancelled() {
                self.stop.cancelled().await;
            }
        };
        if self.hold_until(entry, &leadership, over).await.is_some() && rng.bool() {
            // Ignore errors, because the client then releases the lock in the background.
            drop(leadership.resign().await);
        }
    }

    /// Reports each leader that an observer returns.
    pub(super) async fn observe(self: Arc<Self>) {
        let mut observer = Election::new(self.lock(ELECTION)).observe();
        loop {
            let entry = self.event_writer.attempt();
            match observer.next().await {
                Ok(leader) => {
                    let leader = leader.map(|leader| (leader.token.value(), leader.address));
                    entry.write(Event::Election(ElectionEvent::Sees { leader }));
                }
                Err(error) => {
                    self.recipe_failed(entry, ELECTION, &error);
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }
}
