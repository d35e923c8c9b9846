//! The ways in which one scenario is played.

/// How one lock plays a scenario.
#[derive(Clone, Copy, Debug)]
pub(super) struct Variant {
    pub(super) past: Past,
    pub(super) manner: Manner,
}

/// What has happened to a lock before the scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    New,
    /// The lock has been held. If the backend allows it, its tokens are also ahead of the server's clock, which would
    /// otherwise hide a token that was never stored.
    Used,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    /// The parties belong to two clients in turn, and would wait for a lock, as with `acquire`.
    Plain,
    /// A party that must get the lock at once does not offer to wait, as with `try_acquire`.
    Tries,
    /// Each claim's first request was lost, so the server sees only retries.
    Retries,
    /// All parties belong to one client, which must not confuse what it remembers of them.
    OneClient,
    /// After each step, further requests test one promise in the lock's new state.
    Probed(Probe),
}

/// A kind of request that must get the right answer in every state, and must not change the course of the scenario.
///
/// A lock gets only one kind, because a request can clean up expired claims and thereby hide a bug in the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    Status,
    Records,
    RepeatedAcquires,
    AcquiresByAnotherClient,
    RenewalsByAnotherClient,
    BusyTries,
    StrayRenewals,
    StrayReleases,
    StrayEvictions,
    RaisedTokens,
}

/// polylock's backends send up to four requests alone, so the later variants are those that form a batch.
pub(super) const VARIANTS: [Variant; 19] = {
    use self::{Manner::*, Past::*, Probe::*};
    const fn on(past: Past, manner: Manner) -> Variant {
        Variant { past, manner }
    }
    [
        on(Used, Plain),
        on(New, Plain),
        on(Used, Tries),
        on(New, Tries),
        on(Used, Plain),
        on(New, Tries),
        on(Used, Retries),
        on(New, Retries),
        on(Used, OneClient),
        on(New, Probed(Status)),
        on(New, Probed(Records)),
        on(Used, Probed(RepeatedAcquires)),
        on(New, Probed(AcquiresByAnotherClient)),
        on(Used, Probed(RenewalsByAnotherClient)),
        on(Used, Probed(BusyTries)),
        on(New, Probed(StrayRenewals)),
        on(Used, Probed(StrayReleases)),
        on(New, Probed(StrayEvictions)),
        on(Used, Probed(RaisedTokens)),
    ]
};
