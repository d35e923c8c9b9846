//! Random requests and faults on one lock.

use std::time::Duration;

use lock_core::{
    FencingToken,
    backend::{Attempt, Backend, Claim, Renewal, Written},
};

use crate::{
    memory::{MemoryStore, WriteFault},
    support::{LEASE, SECOND, claim, name, write},
};

const FAULTS: [WriteFault; 5] = [
    WriteFault::LostReply,
    WriteFault::Delayed,
    WriteFault::Delayed,
    WriteFault::ConflictAfterSuccess,
    WriteFault::Conflict,
];

/// What a client may assume about its claim, given the answers that it has received.
struct Belief {
    claim: Claim,
    token: Option<FencingToken>,
    /// Until when the client may assume that it holds the lock, by the server's exact time.
    holds_until: Duration,
}

impl Belief {
    fn new() -> Self {
        Self { claim: claim(), token: None, holds_until: Duration::ZERO }
    }
}

#[tokio::test]
async fn no_sequence_of_faults_gives_a_lock_two_holders() {
    let (mut grants, mut late_writes) = (0, 0);
    for seed in 1..=20_u64 {
        let mut state = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        let store = MemoryStore::new(SECOND);
        store.server().names_occupants = seed % 2 == 0;
        let mut clients = [(); 3].map(|()| (store.client(), Belief::new()));
        let (mut released, mut last_token, mut last_record) = (Vec::new(), None, None);
        for step in 1..=500 {
            let context = format!("seed {seed}, step {step}");
            store.server().faults =
                (random(3) == 0).then(|| FAULTS[random(FAULTS.len())]).into_iter().collect();
            let now = store.server().elapsed;
            let (client, own) = &mut clients[random(3)];
            match (random(10), own.token) {
                (0..=2, _) => {
                    if let Ok(Attempt::Held(grant)) = client.acquire(&own.claim).await {
                        let is_repeated = own.token == Some(grant.token) && last_token == own.token;
                        assert!(is_repeated || Some(grant.token) > last_token, "{context}");
                        grants += usize::from(!is_repeated);
                        (own.token, last_token) = (Some(grant.token), Some(grant.token));
                        own.holds_until = now + LEASE;
                    }
                }
                (3, Some(_)) => match client.renew(&own.claim).await {
                    Ok(Renewal::Kept(_)) => own.holds_until = now + LEASE,
                    Ok(_) => assert!(now >= own.holds_until, "lost too soon: {context}"),
                    Err(_) => {}
                },
                (4, Some(token)) => {
                    let record = write("", b"", token, step);
                    if matches!(client.write_record(&own.claim, &record).await, Ok(Written::Written)) {
                        last_record = Some(record.version);
                    }
                }
                (5 | 6, _) => {
                    own.holds_until = Duration::ZERO;
                    if client.release(&own.claim).await.is_ok() {
                        released.push(own.claim.owner);
                        *own = Belief::new();
                    }
                }
                (7, _) => store.pass(LEASE / 2 + Duration::from_millis(random(1_000) as u64)),
                _ => {
                    let waiting = store.server().delayed.len();
                    if waiting > 0 {
                        store.server().delayed.swap(0, random(waiting));
                        late_writes += usize::from(store.deliver());
                    }
                }
            }
            let now = store.server().elapsed;
            assert!(
                clients.iter().filter(|(_, own)| now < own.holds_until).count() <= 1,
                "two hold: {context}"
            );
            let holder =
                store.client().status(&name()).await.unwrap().holders.pop().and_then(|holder| holder.owner);
            assert!(
                holder.is_none_or(|owner| !released.contains(&owner)),
                "held after its release: {context}"
            );
            let record = store.client().read_record(&name(), "").await.unwrap();
            assert!(record.map(|record| record.version) >= last_record, "a record was undone: {context}");
        }
    }
    assert!(grants > 200 && late_writes > 20, "{grants} grants and {late_writes} late writes");
}
