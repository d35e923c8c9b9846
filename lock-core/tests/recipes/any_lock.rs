//! Tests `Locks::lock_any` with paused time.

use std::{collections::BTreeSet, pin::pin};

use lock_core::{__private::unless_busy, ErrorKind, Guard, Locks, recipes::AnyLock};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::support::{
    TTL, World,
    faulty::{Injection, RequestKind, Script},
    millis, secs,
};

fn any(locks: &Locks, count: usize) -> AnyLock {
    locks.lock_any((0..count).map(|number| format!("gpu/{number}"))).unwrap()
}

async fn hold_all(any: &AnyLock) -> Vec<Guard> {
    let mut guards = Vec::new();
    for lock in any.choices() {
        guards.push(lock.acquire().await.unwrap());
    }
    guards
}

async fn start_waiting(any: AnyLock) -> JoinHandle<Guard> {
    let waiting = tokio::spawn(async move { any.acquire().await.unwrap() });
    sleep(millis(10)).await;
    waiting
}

#[tokio::test(start_paused = true)]
async fn bad_lists_are_refused() {
    let (locks, _) = World::new().client();
    let refusal = |names: &mut dyn Iterator<Item = String>| {
        let error = locks.lock_any(names).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        error.to_string()
    };
    assert!(refusal(&mut [].into_iter()).contains("no lock"));
    assert!(
        refusal(&mut ["a", "b", "a"].map(String::from).into_iter())
            .contains("\"a\" is among the choices twice")
    );
    assert!(refusal(&mut (0..).map(|number: u64| number.to_string())).contains("more than 1000"));
}

#[tokio::test(start_paused = true)]
async fn clients_that_start_together_spread_out() {
    let (world, mut chosen) = (World::new(), BTreeSet::new());
    for _ in 0..100 {
        // Each client finds all locks free, so it gets the first lock that it tries.
        let guard = any(&world.client().0, 100).acquire().await.unwrap();
        chosen.insert(guard.name().clone());
        guard.release().await.unwrap();
    }
    assert!(chosen.len() > 25, "{chosen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_granted_two_gives_one_back_at_once() {
    let world = World::new();
    let (locks, _) = world.client();
    let guards = hold_all(&any(&locks, 2)).await;
    let waiting = start_waiting(any(&world.client().0, 2)).await;
    drop(guards);
    let guard = waiting.await.unwrap();
    sleep(millis(10)).await;
    assert_eq!(locks.names("").await.unwrap(), [guard.name().clone()]);
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order_by_whichever_lock_is_released() {
    let world = World::new();
    let mut guards = hold_all(&any(&world.client().0, 4)).await;
    let mut waiting = Vec::new();
    for _ in 0..4 {
        waiting.push(start_waiting(any(&world.client().0, 4)).await);
    }
    // Only the first waiter queues for the locks themselves. The others wait at the gate.
    assert_eq!(any(&world.client().0, 4).choices()[0].status().await.unwrap().waiting.len(), 1);
    let mut served = Vec::new();
    for waiter in waiting {
        let released = guards.pop().unwrap();
        let name = released.name().clone();
        released.release().await.unwrap();
        served.push(timeout(millis(10), waiter).await.unwrap().unwrap());
        assert_eq!(served.last().unwrap().name(), &name);
    }
}

#[tokio::test(start_paused = true)]
async fn twenty_waiters_for_a_thousand_locks_cost_little_and_find_a_free_one() {
    // With the short ttl, a waiter cannot queue for all locks at once. It moves from queue to queue, and so takes
    // longer to find the free lock.
    for (ttl, found_within) in [(TTL, millis(10)), (secs(1), secs(9))] {
        let world = World::new();
        let mut guards = hold_all(&any(&world.client().0, 1000)).await;
        let (mut waiting, mut scripts) = (Vec::new(), Vec::new());
        for _ in 0..20 {
            let (locks, script) = world.client_with(World::options().with_ttl(ttl));
            waiting.push(start_waiting(any(&locks, 1000)).await);
            scripts.push(script);
        }
        let sent = |script: &Script| script.calls(RequestKind::Acquire) + script.calls(RequestKind::Release);
        for _ in 0..20 {
            let before: usize = scripts.iter().map(sent).sum();
            sleep(secs(1)).await;
            let requests = scripts.iter().map(sent).sum::<usize>() - before;
            assert!(requests < 500, "{requests} requests in a second, with a ttl of {ttl:?}");
        }
        guards.swap_remove(777).release().await.unwrap();
        sleep(found_within).await;
        assert_eq!(waiting.iter().filter(|waiter| waiter.is_finished()).count(), 1, "{ttl:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_for_more_locks_than_it_can_queue_for_does_not_starve() {
    let world = World::new();
    let all = any(&world.client().0, 1000);
    let mut guards = hold_all(&all).await;
    let waiting = start_waiting(any(&world.client_with(World::options().with_ttl(secs(1))).0, 1000)).await;
    let began = Instant::now();
    while let Some(again) = {
        guards.pop().unwrap().release().await.unwrap();
        unless_busy(all.choices()[999].try_acquire().await).unwrap()
    } {
        guards.push(again);
        sleep(millis(100)).await;
        assert!(began.elapsed() < secs(10));
    }
    assert_eq!(waiting.await.unwrap().name().as_str(), "gpu/999");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_moves_from_queue_to_queue_leaves_no_lock_out() {
    let world = World::new();
    let holder = world.client().0;
    let mut guards = hold_all(&any(&holder, 36)).await;
    // With this ttl, a waiter queues for only 32 locks at once.
    let pool = any(&world.client_with(World::options().with_ttl(millis(300))).0, 36);
    for round in 0..120 {
        let pool = pool.clone();
        let waiting = tokio::spawn(async move {
            if round % 2 == 0 {
                pool.acquire().await.ok()
            } else {
                unless_busy(pool.acquire_within(TTL).await).unwrap()
            }
        });
        sleep(millis(10)).await;
        guards.remove(0).release().await.unwrap();
        let name = timeout(secs(1), waiting).await.unwrap().unwrap().unwrap().name().clone();
        guards.push(holder.lock(name).unwrap().acquire().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn none_means_that_all_are_busy() {
    let world = World::new();
    let (mut guards, (locks, script)) = (hold_all(&any(&world.client().0, 1000)).await, world.client());
    let (any, began) = (any(&locks, 1000), Instant::now());
    assert!(any.acquire_within(millis(50)).await.unwrap_err().is_busy());
    assert!(began.elapsed() < millis(100));
    sleep(millis(1)).await;
    assert_eq!(locks.names("").await.unwrap().len(), 1000);

    guards.pop().unwrap().release().await.unwrap();
    assert!(any.acquire_within(millis(1)).await.is_ok());

    script.always(RequestKind::Acquire, Injection::Refuse);
    assert!(unless_busy(any.acquire_within(secs(1)).await).unwrap_err().is_transient());
    assert!(unless_busy(any.try_acquire().await).unwrap_err().is_transient());
    assert!(any.acquire().await.unwrap_err().is_transient());
}

#[tokio::test(start_paused = true)]
async fn a_future_that_is_not_polled_keeps_nobody_out_for_long() {
    let world = World::new();
    let guards = hold_all(&any(&world.client().0, 2)).await;
    let stuck = any(&world.client().0, 2);
    let mut stuck = pin!(stuck.acquire());
    assert!(timeout(secs(1), &mut stuck).await.is_err());
    let waiting = start_waiting(any(&world.client().0, 2)).await;
    drop(guards);
    let guard = timeout(TTL * 2, waiting).await.unwrap().unwrap();
    let late = stuck.await.unwrap();
    assert!(guard.is_held() && late.is_held() && late.name() != guard.name());
}

#[tokio::test(start_paused = true)]
async fn a_client_without_permission_for_the_gate_still_waits() {
    let world = World::new();
    let (mut guards, (locks, script)) = (hold_all(&any(&world.client().0, 2)).await, world.client());
    for injection in [Injection::Pass, Injection::Pass, Injection::Deny] {
        script.next(RequestKind::Acquire, injection);
    }
    let waiting = start_waiting(any(&locks, 2)).await;
    assert_eq!(locks.names("").await.unwrap().len(), 2);
    drop(guards.pop());
    assert_eq!(waiting.await.unwrap().name().as_str(), "gpu/1");
}
