//! Scenarios in which a holder is evicted.

use crate::{
    Test,
    case::Outcome,
    cases::lockstep::{Step::*, permit, play, writer},
};

pub(super) async fn an_eviction_ends_with_the_lease(test: Test) -> Outcome {
    let holder = writer("holder").short_lived();
    let steps = [Acquires(holder), IsEvicted(holder), Expires(holder), Acquires(holder), Renews(holder)];
    play(&test, &steps).await
}

pub(super) async fn an_evicted_holder_that_expires_makes_way_for_its_waiter(test: Test) -> Outcome {
    let holder = writer("holder").short_lived();
    let waiter = writer("waiter");
    let steps = [
        Acquires(holder),
        IsEvicted(holder),
        Waits(waiter),
        Expires(holder),
        CannotRenew(holder),
        Follows(waiter),
        Renews(waiter),
    ];
    play(&test, &steps).await
}

pub(super) async fn an_evicted_permit_stays_taken_until_its_release(test: Test) -> Outcome {
    let [first, second, third] = ["first", "second", "third"].map(permit);
    let steps = [
        Acquires(first),
        Acquires(second),
        IsEvicted(first),
        Waits(third),
        Renews(second),
        Releases(second),
        IsWoken(third),
        Renews(first),
        Releases(first),
        Renews(third),
    ];
    play(&test, &steps).await
}
