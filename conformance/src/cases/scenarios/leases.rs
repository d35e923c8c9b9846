//! Scenarios about one holder after another, and about the ends of their leases.

use crate::{
    Test,
    case::Outcome,
    cases::lockstep::{Step::*, play, writer},
};

pub(super) async fn a_release_after_the_lease_frees_nothing(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [next, rival] = ["next", "rival"].map(writer);
    let steps =
        [Acquires(dead), Expires(dead), Acquires(next), Releases(dead), Renews(next), IsRefused(rival)];
    play(&test, &steps).await
}

pub(super) async fn a_renewal_after_the_lease_takes_nothing_from_the_next_holder(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let next = writer("next");
    let steps = [Acquires(dead), Expires(dead), Acquires(next), CannotRenew(dead), Renews(next)];
    play(&test, &steps).await
}

pub(super) async fn a_renewal_keeps_the_lock_for_exactly_another_lease(test: Test) -> Outcome {
    let holder = writer("holder").short_lived();
    let next = writer("next");
    let steps = [
        Acquires(holder),
        Idles(holder),
        Renews(holder),
        Expires(holder),
        CannotRenew(holder),
        Acquires(next),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_short_lease_that_is_handed_over_ends_on_time(test: Test) -> Outcome {
    let waiter = writer("waiter").short_lived();
    let [holder, next] = ["holder", "next"].map(writer);
    let steps =
        [Acquires(holder), Waits(waiter), Releases(holder), IsWoken(waiter), Expires(waiter), Acquires(next)];
    play(&test, &steps).await
}

pub(super) async fn a_long_lease_that_is_handed_over_outlasts_its_predecessor(test: Test) -> Outcome {
    let holder = writer("holder").short_lived();
    let [waiter, rival] = ["waiter", "rival"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(waiter),
        Releases(holder),
        IsWoken(waiter),
        Expires(holder),
        IsRefused(rival),
        Renews(waiter),
    ];
    play(&test, &steps).await
}

pub(super) async fn the_waiter_of_a_dead_holder_is_woken(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [waiter, rival] = ["waiter", "rival"].map(writer);
    let steps = [
        Acquires(dead),
        Waits(waiter),
        Idles(dead),
        Acquires(dead),
        Expires(dead),
        IsWoken(waiter),
        Releases(dead),
        IsRefused(rival),
        Renews(waiter),
    ];
    play(&test, &steps).await
}
