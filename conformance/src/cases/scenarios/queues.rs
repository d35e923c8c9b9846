//! Scenarios with a holder and several claims that want its lock.

use crate::{
    Test,
    case::Outcome,
    cases::lockstep::{Step::*, play, writer},
};

pub(super) async fn a_waiter_that_leaves_passes_nothing_on(test: Test) -> Outcome {
    let [holder, first, second, third, rival] = ["holder", "first", "second", "third", "rival"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(second),
        StillWaits(second),
        Releases(first),
        StillWaits(second),
        Renews(holder),
        Releases(holder),
        IsWoken(second),
        IsRefused(rival),
        Waits(third),
        CannotRenew(third),
        Renews(second),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_lock_whose_waiters_have_left_is_free(test: Test) -> Outcome {
    let [holder, first, second, newcomer] = ["holder", "first", "second", "newcomer"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(second),
        Releases(second),
        Releases(holder),
        Releases(first),
        Acquires(newcomer),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_waiter_that_expires_passes_nothing_on(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [holder, waiter] = ["holder", "waiter"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(dead),
        Waits(waiter),
        Expires(dead),
        StillWaits(waiter),
        Renews(holder),
        Releases(holder),
        IsWoken(waiter),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_waiter_that_leaves_after_its_turn_came_passes_the_lock_on(test: Test) -> Outcome {
    let [holder, first, second, third, newcomer] =
        ["holder", "first", "second", "third", "newcomer"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(second),
        Waits(third),
        Releases(holder),
        IsRefused(newcomer),
        Releases(first),
        StillWaits(third),
        IsWoken(second),
        Releases(second),
        IsWoken(third),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_shorter_lease_overtakes_nobody(test: Test) -> Outcome {
    let second = writer("second").short_lived();
    let [holder, first] = ["holder", "first"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(second),
        Releases(holder),
        Waits(second),
        Releases(second),
        Follows(first),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_newcomer_stays_behind_the_waiter_of_a_dead_holder(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let newcomer = writer("newcomer").short_lived();
    let [waiter, rival] = ["waiter", "rival"].map(writer);
    let steps = [
        Acquires(dead),
        Waits(waiter),
        Expires(dead),
        IsRefused(newcomer),
        Expires(newcomer),
        IsRefused(rival),
        Follows(waiter),
    ];
    play(&test, &steps).await
}

pub(super) async fn an_expired_holder_queues_behind_its_waiters(test: Test) -> Outcome {
    let holder = writer("holder").short_lived();
    let [first, second] = ["first", "second"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(second),
        Expires(holder),
        Waits(holder),
        Releases(holder),
        StillWaits(second),
        Follows(first),
        Releases(first),
        IsWoken(second),
    ];
    play(&test, &steps).await
}

pub(super) async fn the_second_waiter_of_a_dead_holder_does_not_overtake_the_first(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [first, second] = ["first", "second"].map(writer);
    let steps = [
        Acquires(dead),
        Waits(first),
        Waits(second),
        Expires(dead),
        StillWaits(second),
        Releases(first),
        Follows(second),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_lock_that_was_handed_to_a_dead_waiter_passes_on(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [holder, waiter, newcomer] = ["holder", "waiter", "newcomer"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(dead),
        Waits(waiter),
        Releases(holder),
        Expires(dead),
        Waits(newcomer),
        Follows(waiter),
        Releases(dead),
        StillWaits(newcomer),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_short_waiter_at_the_end_of_the_queue_expires_alone(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [holder, waiter, newcomer] = ["holder", "waiter", "newcomer"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(waiter),
        Waits(dead),
        Expires(dead),
        Releases(holder),
        IsRefused(newcomer),
        IsWoken(waiter),
        Releases(waiter),
        Acquires(newcomer),
    ];
    play(&test, &steps).await
}
