use std::cell::Cell;

use async_trait::async_trait;
use tokio::runtime::Handle;

use super::*;
use crate::{
    FencingToken, Name, Options,
    backend::{Lease, Owner, PausedClock},
};

/// The roster of a server that is flushed before every heartbeat.
#[derive(Debug)]
struct Flushed;

#[async_trait]
impl Roster for Flushed {
    async fn connect(&self) -> Result<()> {
        Ok(())
    }

    async fn attend(&self, _: &Attendance) -> Result<RosterState> {
        Ok(RosterState {
            former: "-".into(),
            inherited: 0,
            joins: 1,
            sponsored: 0,
            is_new: true,
            promised_for: Duration::ZERO,
            call: CallState::Void,
            has_replicas: false,
            sponsor_request: None,
        })
    }

    async fn look(&self, _: &str) -> Result<CallState> {
        Ok(CallState::Void)
    }

    async fn confirm(&self) -> Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_is_repeated_until_no_new_entry_overtakes_its_grant() {
    let (clock, intent) = (Arc::new(PausedClock::new()), Intent::locking(&Options::default()));
    let roll_call = Arc::new(RollCall::new(&intent, clock.clone(), RenewNotifier::new()));
    roll_call.meet(
        Some(Host { name: "the server".into(), id: "a".into(), has_replicas: false }),
        None,
        || (),
    );
    let heartbeat = Heartbeat::start(roll_call.clone(), Flushed, &Handle::current());
    heartbeat.join().await;

    let claim = Claim::new(Name::new("order").unwrap(), Owner::random().unwrap(), Duration::from_secs(30));
    let requests = Cell::new(0);
    let request = || async {
        requests.update(|count| count + 1);
        if requests.get() <= 3 {
            heartbeat.join().await;
        }
        let lease = Lease::new(clock.now(), claim.lease);
        Ok(Attempt::Held(Grant::new(FencingToken::new(requests.get()), lease)))
    };
    let Attempt::Held(grant) = roll_call.acquire(&claim, request).await.unwrap() else { panic!("busy") };
    assert_eq!(grant.token.value(), 4);
}
