//! What the laws say about one lock after the steps so far.

use lock_core::{
    FencingToken,
    backend::{Claim, Grant, Lease, Moment, Notification, Shares},
};

use super::step::Party;
use crate::{case::Outcome, raw_client::RawClient};

#[derive(Default)]
pub(super) struct Ledger<'a> {
    pub(super) entries: Vec<Entry<'a>>,
    /// Whether the backend promises to serve its waiters in order.
    pub(super) has_queue: bool,
    /// The token of the last writer or the raised floor, whichever is larger. Every new token must exceed it.
    pub(super) floor: Option<FencingToken>,
    /// All tokens that the lock has granted.
    pub(super) tokens: Vec<FencingToken>,
}

/// A party's claim on the lock.
pub(super) struct Entry<'a> {
    pub(super) party: Party,
    pub(super) claim: Claim,
    pub(super) client: &'a RawClient,
    pub(super) state: State,
    /// The token of the claim's last grant.
    pub(super) token: Option<FencingToken>,
    /// The time for which a holder or a waiter certainly stays on the server.
    pub(super) lease: Lease,
    /// A waiter's notification, and the time at which the backend wants it to ask again in any case.
    pub(super) wakeup: Option<(Notification, Moment)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Absent,
    /// The claim has joined the queue at this step. The server may have handed it the lock since.
    Waiting(usize),
    Holding,
    Evicted,
    /// The claim has ended without a release, so the server may or may not have removed it yet.
    Lapsed,
}

impl State {
    pub(super) fn holds(self) -> bool {
        matches!(self, Self::Holding | Self::Evicted)
    }

    pub(super) fn is_gone(self) -> bool {
        matches!(self, Self::Absent | Self::Lapsed)
    }
}

impl Ledger<'_> {
    /// Checks the token of a grant, and records the holder.
    pub(super) fn grant(&mut self, index: usize, Grant { token, lease, .. }: Grant) -> Outcome {
        let (highest, entry) = (self.highest_token(), &mut self.entries[index]);
        if entry.state.holds() {
            ensure!(Some(token) == entry.token, token, "the holder to keep its token {:?}", entry.token);
        } else {
            // Readers that are admitted together may get their tokens in any order.
            let is_writer = entry.party.shares == Shares::ALL;
            if let Some(least) = if is_writer { highest } else { self.floor } {
                ensure!(token > least, token, "a token above {least}");
            }
            ensure!(!self.tokens.contains(&token), token, "a token that no other holder has had");
            self.tokens.push(token);
            self.floor = if is_writer { Some(token) } else { self.floor };
            (entry.state, entry.token) = (State::Holding, Some(token));
        }
        (entry.lease, entry.wakeup) = (lease, None);
        Ok(())
    }

    pub(super) fn highest_token(&self) -> Option<FencingToken> {
        self.tokens.iter().copied().max().max(self.floor)
    }

    /// Returns `true` if the lock has no room for a claim that has joined the queue at this step.
    pub(super) fn is_busy_for(&self, shares: Shares, joined: usize) -> bool {
        let is_ahead = |entry: &&Entry<'_>| match entry.state {
            State::Waiting(step) => self.has_queue && step < joined,
            state => state.holds(),
        };
        !Shares::fit(self.entries.iter().filter(is_ahead).map(|entry| entry.party.shares).chain([shares]))
    }

    /// Returns the indices of the waiters that the server cannot have handed the lock to, in the order of the queue.
    pub(super) fn blocked(&self) -> Vec<usize> {
        let place = |(index, entry): (usize, &Entry<'_>)| match entry.state {
            State::Waiting(step) if self.is_busy_for(entry.party.shares, step) => Some((step, index)),
            _ => None,
        };
        let mut places: Vec<_> = self.entries.iter().enumerate().filter_map(place).collect();
        places.sort_unstable();
        places.into_iter().map(|(_, index)| index).collect()
    }

    /// Returns the indices of the claims in the chosen states.
    pub(super) fn those(&self, is_chosen: fn(State) -> bool) -> Vec<usize> {
        (0..self.entries.len()).filter(|index| is_chosen(self.entries[*index].state)).collect()
    }

    /// Returns `true` if a claim that should be alive may have expired.
    pub(super) fn is_overdue(&self) -> bool {
        self.entries.iter().any(|entry| !entry.state.is_gone() && entry.lease.end() <= Moment::now())
    }
}
