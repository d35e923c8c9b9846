//! Scenarios with readers and with the permits of a semaphore.

use crate::{
    Test,
    case::Outcome,
    cases::lockstep::{Step::*, permit, play, reader, writer},
};

pub(super) async fn two_permits_fill_a_lock(test: Test) -> Outcome {
    let [first, second, third, fourth] = ["first", "second", "third", "fourth"].map(permit);
    let reading = reader("reading");
    let writing = writer("writing");
    let steps = [
        Acquires(first),
        Acquires(second),
        IsRefused(reading),
        Waits(third),
        Waits(fourth),
        StillWaits(third),
        Releases(first),
        IsWoken(third),
        StillWaits(fourth),
        Releases(third),
        IsWoken(fourth),
        Releases(second),
        Releases(fourth),
        Acquires(writing),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_reader_that_renews_keeps_writers_out(test: Test) -> Outcome {
    let reading = reader("reading").short_lived();
    let writing = writer("writing");
    let steps = [
        Acquires(reading),
        Idles(reading),
        Renews(reading),
        Expires(reading),
        CannotRenew(reading),
        Acquires(writing),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_reader_that_asks_again_keeps_writers_out(test: Test) -> Outcome {
    let reading = reader("reading").short_lived();
    let steps = [Acquires(reading), Idles(reading), Acquires(reading), Expires(reading), Acquires(reading)];
    play(&test, &steps).await
}

pub(super) async fn a_short_reader_leaves_a_long_one_alone(test: Test) -> Outcome {
    let short = reader("short").short_lived();
    let long = reader("long");
    let [rival, next] = ["rival", "next"].map(writer);
    let steps = [
        Acquires(long),
        Acquires(short),
        Renews(short),
        Expires(short),
        IsRefused(rival),
        Releases(short),
        Renews(long),
        Releases(long),
        Acquires(next),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_long_reader_that_leaves_takes_its_lease_with_it(test: Test) -> Outcome {
    let short = reader("short").short_lived();
    let long = reader("long");
    let writing = writer("writing");
    let steps = [Acquires(short), Acquires(long), Releases(long), Expires(short), Acquires(writing)];
    play(&test, &steps).await
}

pub(super) async fn readers_that_enter_together_keep_their_own_leases(test: Test) -> Outcome {
    let short = reader("short").short_lived();
    let long = reader("long");
    let [holder, rival] = ["holder", "rival"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(long),
        Waits(short),
        Releases(holder),
        IsWoken(long),
        IsWoken(short),
        Expires(short),
        IsRefused(rival),
        CannotRenew(short),
        Renews(long),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_writer_that_leaves_the_queue_admits_only_what_fits(test: Test) -> Outcome {
    let [holder, second, third] = ["holder", "second", "third"].map(permit);
    let writing = writer("writing");
    let steps = [
        Acquires(holder),
        Waits(writing),
        Waits(second),
        Waits(third),
        Releases(writing),
        IsWoken(second),
        StillWaits(third),
        CannotRenew(third),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_reader_does_not_pass_a_writer_when_a_waiter_leaves(test: Test) -> Outcome {
    let [first, second] = ["first", "second"].map(reader);
    let [holder, writing] = ["holder", "writing"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(first),
        Waits(writing),
        Waits(second),
        Releases(writing),
        StillWaits(second),
        Releases(first),
        StillWaits(second),
        Renews(holder),
        Releases(holder),
        IsWoken(second),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_dead_writer_in_the_queue_holds_up_no_reader(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [holder, waiter, newcomer] = ["holder", "waiter", "newcomer"].map(reader);
    let steps = [
        Acquires(holder),
        Waits(dead),
        Waits(waiter),
        Expires(dead),
        Follows(waiter),
        Acquires(newcomer),
        Renews(holder),
    ];
    play(&test, &steps).await
}

pub(super) async fn readers_follow_a_dead_writer(test: Test) -> Outcome {
    let dead = writer("dead").short_lived();
    let [first, second] = ["first", "second"].map(reader);
    let rival = writer("rival");
    let steps = [
        Acquires(dead),
        Waits(first),
        Waits(second),
        Expires(dead),
        IsRefused(rival),
        IsWoken(first),
        Follows(second),
        Releases(dead),
        Renews(first),
    ];
    play(&test, &steps).await
}

pub(super) async fn a_reader_that_keeps_asking_keeps_its_place(test: Test) -> Outcome {
    let reading = reader("reading").short_lived();
    let [holder, writing] = ["holder", "writing"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(reading),
        Waits(writing),
        WaitsBeyondItsLease(reading),
        Releases(holder),
        Waits(writing),
        Follows(reading),
    ];
    play(&test, &steps).await
}
