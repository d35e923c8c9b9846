//! Tries every order of events in which claims ask three servers for a lock, to show that fencing tokens grow.
//!
//! Each server does what `scripts/acquire_on_quorum.lua` does. A lease can end on a server at any time, even while
//! the claim holds the lock, because fencing tokens are there for the case that clocks are wrong. The model also
//! tries two simpler rules for when a claim is granted. Both fail.

use stateright::{Checker, Model, Property, Representative};

const SERVERS: usize = 3;
const CLAIMS: usize = 2;
const MAJORITY: usize = SERVERS / 2 + 1;

/// The token that every claim proposes first. The clients' clocks stand still in this model.
const CLOCK: u8 = 1;

/// The search stops once a server has issued a token larger than this.
const LARGEST_TOKEN: u8 = 3;

/// When a claim is granted, and with which token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A claim is granted once a majority of the servers have it with the same token. polylock uses this rule.
    SameToken,
    /// A claim is granted once a majority of the servers have it. The client uses their largest token without writing
    /// that token back.
    LargestToken,
    /// A claim is granted once a majority of the servers have it with at least the largest token of the first round.
    LargestTokenOrMore,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Server {
    /// The claim that has the lock on this server, and its token.
    holder: Option<(usize, u8)>,
    last_token: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Claim {
    is_asking: bool,
    /// The token that the claim proposes.
    token: u8,
    /// The smallest token that the claim accepts.
    smallest: u8,
    /// The servers to which a request is still in flight.
    sent_to: [bool; SERVERS],
    /// The token that each server has answered, or 0 if another claim holds the lock there.
    answers: [Option<u8>; SERVERS],
    granted: Option<u8>,
    /// The largest token that was granted before the claim began to ask.
    earlier: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct State {
    servers: [Server; SERVERS],
    claims: [Claim; CLAIMS],
    /// Whether the vote has ever been split, so that no claim had a majority.
    was_split: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Event {
    /// The claim begins to ask.
    Ask { claim: usize },
    /// A request reaches the server. The answer counts unless the claim has decided without it.
    Arrive { claim: usize, server: usize },
    /// The claim looks at the answers.
    Decide { claim: usize },
    /// The lease ends on this server, or the claim is released there.
    End { server: usize },
}

impl Model for Rule {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        for (number, claim) in state.claims.iter().enumerate() {
            if !claim.is_asking && claim.granted.is_none() {
                events.push(Event::Ask { claim: number });
            }
            for server in (0..SERVERS).filter(|server| claim.sent_to[*server]) {
                events.push(Event::Arrive { claim: number, server });
            }
            if claim.is_asking && claim.answers.iter().flatten().count() >= MAJORITY {
                events.push(Event::Decide { claim: number });
            }
        }
        let held = (0..SERVERS).filter(|server| state.servers[*server].holder.is_some());
        events.extend(held.map(|server| Event::End { server }));
    }

    fn next_state(&self, state: &State, event: Event) -> Option<State> {
        let mut next = state.clone();
        match event {
            Event::Ask { claim } => {
                let earlier = state.claims.iter().filter_map(|claim| claim.granted).max().unwrap_or(0);
                next.claims[claim] = Claim { earlier, ..asking(CLOCK, 0) };
            }
            Event::Arrive { claim, server } => {
                let claim_state = &mut next.claims[claim];
                claim_state.sent_to[server] = false;
                let answer = next.servers[server].acquire(claim, claim_state.token, claim_state.smallest);
                if claim_state.is_asking {
                    claim_state.answers[server] = Some(answer);
                }
            }
            Event::Decide { claim } => {
                let asked = &state.claims[claim];
                let tokens: Vec<_> =
                    asked.answers.iter().flatten().copied().filter(|token| *token > 0).collect();
                let highest = tokens.iter().copied().max().unwrap_or(0);
                let decided = &mut next.claims[claim];
                if tokens.len() < MAJORITY {
                    (decided.is_asking, decided.answers) = (false, Default::default());
                    next.was_split |= !(0..CLAIMS).any(|claim| state.has_majority(claim));
                } else if let Some(token) = self.grant(asked.token, highest, &tokens) {
                    (decided.is_asking, decided.answers) = (false, Default::default());
                    decided.granted = Some(token);
                } else {
                    *decided = Claim { earlier: asked.earlier, ..asking(highest, highest) };
                }
            }
            Event::End { server } => next.servers[server].holder = None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no two claims have the same token", |_, state: &State| {
                let mut tokens: Vec<_> = state.claims.iter().filter_map(|claim| claim.granted).collect();
                tokens.sort_unstable();
                tokens.windows(2).all(|pair| pair[0] != pair[1])
            }),
            Property::always("later claims have larger tokens", |_, state: &State| {
                state.claims.iter().all(|claim| claim.granted.is_none_or(|token| token > claim.earlier))
            }),
            Property::sometimes("a claim is granted after nobody had a majority", |_, state: &State| {
                state.was_split && state.claims.iter().any(|claim| claim.granted.is_some())
            }),
        ]
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.servers.iter().all(|server| server.last_token <= LARGEST_TOKEN)
    }
}

fn asking(token: u8, smallest: u8) -> Claim {
    Claim { is_asking: true, token, smallest, sent_to: [true; SERVERS], ..Claim::default() }
}

impl Server {
    /// Does what `scripts/acquire_on_quorum.lua` does. Returns 0 if another claim has the lock.
    fn acquire(&mut self, claim: usize, token: u8, smallest: u8) -> u8 {
        match self.holder {
            Some((holder, _)) if holder != claim => return 0,
            Some((_, held)) if held >= smallest => return held,
            _ => {}
        }
        self.last_token = token.max(self.last_token + 1);
        self.holder = Some((claim, self.last_token));
        self.last_token
    }
}

/// Treats states as equal if they differ only in the order of the servers, or in a token that is no longer sent.
impl Representative for State {
    fn representative(&self) -> Self {
        let mut order: [usize; SERVERS] = std::array::from_fn(|server| server);
        order.sort_by_key(|server| {
            let requests =
                self.claims.each_ref().map(|claim| (claim.sent_to[*server], claim.answers[*server]));
            (&self.servers[*server], requests)
        });
        let claims = self.claims.each_ref().map(|claim| {
            let is_sent = claim.is_asking || claim.sent_to.contains(&true);
            let (token, smallest) = if is_sent { (claim.token, claim.smallest) } else { (0, 0) };
            let sent_to = order.map(|server| claim.sent_to[server]);
            let answers = order.map(|server| claim.answers[server]);
            Claim { token, smallest, sent_to, answers, ..claim.clone() }
        });
        Self { servers: order.map(|server| self.servers[server].clone()), claims, was_split: self.was_split }
    }
}

impl State {
    fn has_majority(&self, claim: usize) -> bool {
        let has = |server: &&Server| server.holder.is_some_and(|(holder, _)| holder == claim);
        self.servers.iter().filter(has).count() >= MAJORITY
    }
}

impl Rule {
    /// Returns the token that this rule grants, given the `tokens` that a majority of the servers have answered.
    fn grant(self, asked_for: u8, highest: u8, tokens: &[u8]) -> Option<u8> {
        let (token, enough) = match self {
            Self::SameToken => {
                let count = |token: &u8| tokens.iter().filter(|other| *other == token).count();
                tokens
                    .iter()
                    .map(|token| (*token, count(token)))
                    .max_by_key(|(_, count)| *count)
                    .unwrap_or((0, 0))
            }
            Self::LargestToken => (highest, tokens.len()),
            Self::LargestTokenOrMore => {
                (asked_for, tokens.iter().filter(|token| **token >= asked_for).count())
            }
        };
        (token > 0 && enough >= MAJORITY).then_some(token)
    }
}

#[test]
#[ignore = "slow: run `cargo xtask test --full`"]
fn tokens_grow_and_somebody_gets_the_lock() {
    let checker = Rule::SameToken.checker().symmetry().threads(2).spawn_dfs().join();
    checker.assert_properties();
    assert!(
        checker.unique_state_count() > 10_000,
        "the model has only {} states",
        checker.unique_state_count()
    );
}

#[test]
#[ignore = "slow: run `cargo xtask test --full`"]
fn simpler_rules_give_wrong_tokens() {
    for rule in [Rule::LargestToken, Rule::LargestTokenOrMore] {
        let checker = rule.checker().threads(2).spawn_bfs().join();
        let wrong = ["no two claims have the same token", "later claims have larger tokens"];
        let found = wrong.iter().find_map(|property| checker.discovery(property));
        assert!(found.is_some(), "{rule:?} gives no wrong tokens in {} states", checker.unique_state_count());
    }
}
