//! Tests that an exiting program waits for its releases and closes the backend.

use std::{future::pending, thread};

use lock_core::{Locks, Options, memory::Memory};
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::support::faulty::{Faulty, Injection, RequestKind, Script};
use crate::support::{World, millis, secs};

fn runtimes() -> [Runtime; 2] {
    [Builder::new_current_thread(), Builder::new_multi_thread()]
        .map(|mut builder| builder.worker_threads(2).enable_all().build().unwrap())
}

fn open(runtime: &Runtime, store: &Memory) -> (Locks, Script) {
    let (backend, script) = Faulty::new(store.clone());
    let _inside = runtime.enter();
    (Locks::with_options(backend, Options::default().with_ttl(secs(3600))).unwrap(), script)
}

/// Makes the next release need three attempts, so that it finishes in time only if the shutdown waits for it.
fn delay_release(script: &Script) {
    for _ in 0..2 {
        script.next(RequestKind::Release, Injection::Refuse);
    }
}

#[test]
fn a_runtime_that_shuts_down_waits_for_the_guards_in_its_tasks() {
    for runtime in runtimes() {
        let store = Memory::new();
        // `locks` outlives the runtime, as it would in a `static`.
        let (locks, script) = open(&runtime, &store);
        for number in 0..20 {
            let (lock, (held, holds)) = (locks.lock(number.to_string()).unwrap(), oneshot::channel());
            runtime.spawn(async move {
                let _guard = lock.acquire().await.unwrap();
                held.send(()).unwrap();
                pending::<()>().await;
            });
            runtime.block_on(holds).unwrap();
            delay_release(&script);
        }
        drop(runtime);
        assert_eq!(store.lock_count(), 0);
        assert!(script.calls(RequestKind::Close) > 0);
    }
}

#[test]
fn a_runtime_that_shuts_down_waits_for_an_acquire_without_an_answer() {
    for runtime in runtimes() {
        let store = Memory::new();
        let (locks, script) = open(&runtime, &store);
        script.next(RequestKind::Acquire, Injection::HangAfter);
        delay_release(&script);
        runtime.block_on(async {
            assert!(timeout(millis(1), locks.lock("x").unwrap().acquire()).await.is_err());
        });
        drop(runtime);
        assert_eq!(store.lock_count(), 0);
    }
}

#[test]
fn the_last_handle_waits_outside_of_a_runtime() {
    let (store, [runtime, _]) = (Memory::new(), runtimes());
    let (locks, script) = open(&runtime, &store);
    let guard = runtime.block_on(locks.lock("x").unwrap().acquire()).unwrap();
    delay_release(&script);
    drop((guard, locks));
    assert_eq!(store.lock_count(), 0);
    assert!(script.calls(RequestKind::Close) > 0);
}

#[test]
fn a_server_that_does_not_answer_blocks_no_task_and_does_not_prevent_the_end() {
    let (store, [runtime, _]) = (Memory::new(), runtimes());
    let (locks, script) = open(&runtime, &store);
    for kind in [RequestKind::Release, RequestKind::Close] {
        script.always(kind, Injection::HangBefore);
    }
    runtime.block_on(async {
        let guard = locks.lock("x").unwrap().acquire().await.unwrap();
        drop((guard, locks));
        assert_eq!(script.calls(RequestKind::Close), 0, "a drop has waited for the release");
    });
    drop(runtime);
    assert_eq!(store.lock_count(), 1);
    script.heal();
}

#[test]
fn a_guard_that_outlives_the_runtime_keeps_its_backend_open() {
    let (store, [runtime, _]) = (Memory::new(), runtimes());
    let (locks, script) = open(&runtime, &store);
    let guard = runtime.block_on(locks.lock("x").unwrap().acquire()).unwrap();
    thread::spawn(move || drop((runtime, locks))).join().unwrap();
    assert!(guard.is_held());
    assert_eq!(script.calls(RequestKind::Close), 0);
}

#[tokio::test(start_paused = true)]
async fn the_backend_is_closed_after_the_last_release() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Release, Injection::Refuse);
    drop((locks, guard));
    sleep(secs(1)).await;
    assert_eq!(script.calls(RequestKind::Close), 0);
    script.heal();
    sleep(secs(2)).await;
    assert_eq!((world.store.lock_count(), script.calls(RequestKind::Close)), (0, 1));

    let (locks, script) = world.client();
    script.always(RequestKind::Close, Injection::HangBefore);
    assert_eq!(timeout(secs(1), locks.close(secs(0))).await.unwrap(), []);
    assert_eq!(script.calls(RequestKind::Close), 1);
}
