//! Acquiring any one of several locks with `lock_any`.

use lock_core::{__private::unless_busy, Name, guarantees::Promise};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::support::{listed, until};
use crate::{
    Need, Test,
    case::{Case, Outcome, case},
    held::Held,
};

pub(crate) const CASES: &[Case] = &[
    case!(each_choice_has_one_holder_and_every_waiter_gets_one),
    case!(a_waiter_gets_the_one_of_many_choices_that_is_released),
    case!(a_waiter_leaves_nothing_but_its_choice, Need::Promised(Promise::Inspection)),
];

fn names(test: &Test, count: usize) -> Vec<Name> {
    (0..count).map(|_| test.name()).collect()
}

/// The suite checks exclusion and fencing tokens after the case, from the holds that the case records.
async fn each_choice_has_one_holder_and_every_waiter_gets_one(test: Test) -> Outcome {
    let (names, mut clients) = (names(&test, 2), JoinSet::<Outcome>::new());
    for _ in 0..4 {
        let (client, rounds, work) = (test.long_lease_client().await?, test.rounds(2, 10), test.ttls(0.05));
        let any = client.locks.lock_any(&names)?;
        clients.spawn(async move {
            for _ in 0..rounds {
                let held = Held::new(any.acquire().await?, &client.history);
                tokio::time::sleep(work).await;
                expect!(held.check_held());
                held.release().await?;
            }
            drop(client);
            Ok(())
        });
    }
    test.within(40.0, "all clients", clients.join_all()).await?.into_iter().collect()
}

/// The waiter chooses among more locks than `lock_any` requests at once.
async fn a_waiter_gets_the_one_of_many_choices_that_is_released(test: Test) -> Outcome {
    let (names, holder, waiter) =
        (names(&test, 40), test.long_lease_client().await?, test.long_lease_client().await?);
    let mut held = Vec::new();
    for name in &names {
        held.push(holder.acquire(name).await?);
    }
    let any = waiter.locks.lock_any(&names)?;
    let waiting = AbortOnDropHandle::new(tokio::spawn(async move { any.acquire().await }));
    until(&test, "the waiter has asked for all", || waiter.locks.statistics().acquire.answers > 72).await?;
    held.swap_remove(17).release().await?;
    let guard = test.within(10.0, "the released lock", waiting).await???;
    expect_eq!(guard.name(), &names[17]);
    Ok(())
}

async fn a_waiter_leaves_nothing_but_its_choice(test: Test) -> Outcome {
    let (names, holder, waiter) =
        (names(&test, 3), test.long_lease_client().await?, test.long_lease_client().await?);
    let (all, any) = (holder.locks.lock_any(&names)?, waiter.locks.lock_any(&names)?);
    let held = [all.acquire().await?, all.acquire().await?, all.acquire().await?];
    expect!(unless_busy(all.try_acquire().await)?.is_none());
    let waiting = AbortOnDropHandle::new(tokio::spawn(async move { any.acquire().await }));
    until(&test, "the waiter waits for all", || waiter.locks.statistics().waiting == 3).await?;
    drop(held);
    let guard = test.within(10.0, "a released lock", waiting).await???;
    let prefix = guard.name().as_str().trim_end_matches(|c: char| c.is_ascii_digit());
    let given_back = async {
        while listed(holder.locks.names(prefix).await)? != [guard.name().clone()] {
            test.sleep_ttls(0.05).await;
        }
        Ok(())
    };
    test.within(10.0, "the other locks and the gate are free", given_back).await?
}
