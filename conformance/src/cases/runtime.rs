//! Guards must work across threads, panics and runtime shutdowns, and clients must not leak resources.

use std::{
    fs,
    future::poll_fn,
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    sync::Arc,
    task::Poll,
    thread,
    time::Duration,
};

use lock_core::{Ended, Guard, Loss, Name, backend::Moment};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::block_in_place,
};

use super::support::{
    current_thread, medium_lease_options, medium_ttl, next_request, on_a_thread, outage_proof_client,
    renewals_reach, successful_answers, until,
};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    client::Client,
    link::Direction,
};

pub(crate) const CASES: &[Case] = &[
    case!(a_guard_may_be_dropped_anywhere),
    case!(a_panic_that_drops_the_guard_frees_the_lock),
    case!(a_guard_outlives_its_runtime),
    case!(a_blocked_runtime_keeps_its_locks),
    case!(a_blocked_runtime_frees_what_it_got_after_a_fault),
    case!(a_task_that_blocks_its_thread_costs_no_other_its_lock),
    case!(a_dropped_wait_leaves_the_queue_though_its_thread_blocks),
    case!(a_current_thread_runtime_is_enough),
    case!(locks_lost_in_the_background_do_no_harm, Need::OwnProcess),
    case!(connecting_and_closing_leaves_nothing_behind, Need::OwnProcess),
];

/// Creates a client on another runtime, and acquires the lock with it.
///
/// The guard is not added to the history, which would watch it on that runtime.
fn acquire_on(runtime: &Runtime, test: &Test, name: &Name) -> Result<(Client, Guard), Failure> {
    // Use a lease that survives a stall of several seconds, because these cases do not test timing.
    let options = medium_lease_options(test).with_ttl(medium_ttl(test).max(Duration::from_secs(9)));
    block_in_place(|| {
        runtime.block_on(async {
            let client = test.client_with(options).await?;
            let guard = client.lock(name).acquire().await?;
            Ok((client, guard))
        })
    })
}

/// A function that drops a guard in some context, and returns an error if the drop panics.
type DropContext = fn(Guard) -> thread::Result<()>;

/// Drops guards on a thread without a runtime, on a blocking thread, and inside another runtime.
async fn a_guard_may_be_dropped_anywhere(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    let places: [(&str, DropContext); 3] = [
        ("a plain thread", |guard| thread::spawn(|| drop(guard)).join()),
        ("a blocking thread", |guard| {
            let dropped = Handle::current().spawn_blocking(|| drop(guard));
            block_in_place(|| Handle::current().block_on(dropped)).map_err(|error| Box::new(error) as _)
        }),
        ("another runtime", |guard| {
            let dropped =
                thread::spawn(|| current_thread().map(|other| other.block_on(async { drop(guard) })));
            dropped.join().map(drop)
        }),
    ];
    for (place, drop_in) in places {
        let name = test.name();
        let guard = client.acquire(&name).await?.into_guard();
        expect!(drop_in(guard).is_ok(), "a panic in {place}");
        test.within(4.0, place, other.acquire(&name)).await??;
    }
    Ok(())
}

/// Panics in a thread, in a task, and inside `catch_unwind` on the runtime itself.
async fn a_panic_that_drops_the_guard_frees_the_lock(test: Test) -> Outcome {
    let (client, other) = (test.long_lease_client().await?, test.long_lease_client().await?);
    // This closure unwinds as a panic does, but prints no message to stderr.
    let unwind = |guard: Guard| {
        let _guard = guard;
        resume_unwind(Box::new("on purpose"))
    };
    for place in ["a thread", "a task", "the caller"] {
        let name = test.name();
        let guard = client.acquire(&name).await?.into_guard();
        let unwound = match place {
            "a thread" => thread::spawn(move || unwind(guard)).join().is_err(),
            "a task" => tokio::spawn(async move { unwind(guard) }).await.is_err(),
            _ => catch_unwind(AssertUnwindSafe(|| unwind(guard))).is_err(),
        };
        expect!(unwound);
        test.within(4.0, place, other.acquire(&name)).await??;
    }
    Ok(())
}

/// The kinds of runtime to shut down: a current-thread runtime, and a runtime with a worker thread.
const RUNTIMES: [fn() -> io::Result<Runtime>; 2] =
    [current_thread, || Builder::new_multi_thread().worker_threads(1).enable_all().build()];

fn shut_down(runtime: Runtime) {
    block_in_place(|| runtime.shutdown_timeout(Duration::from_secs(5)));
}

/// A guard is still renewed after its runtime has shut down. Dropping or releasing it still frees the lock.
async fn a_guard_outlives_its_runtime(test: Test) -> Outcome {
    let other = test.long_lease_client().await?;
    let mut orphans = Vec::new();
    for release in [true, false] {
        for runtime in RUNTIMES {
            let (runtime, name) = (runtime()?, test.name());
            let (client, guard) = acquire_on(&runtime, &test, &name)?;
            shut_down(runtime);
            orphans.push((client.locks.statistics().renewals, client, guard, name, release));
        }
    }
    for (before, client, guard, name, release) in orphans {
        renewals_reach(&test, &client, before + 1).await?;
        expect!(guard.is_held(), "{:?}", client.locks.statistics());
        if release {
            // Ignore the result. The connection ended with its runtime, so the outcome of the release may be unknown.
            _ = test.within(4.0, "an answer without a runtime", guard.release()).await?;
        } else {
            drop(guard);
        }
        drop(test.within(8.0, "a free lock", other.acquire(&name)).await??);
    }
    Ok(())
}

/// A computation that blocks the only thread of its runtime must not lose its lock.
async fn a_blocked_runtime_keeps_its_locks(test: Test) -> Outcome {
    let other = test.long_lease_client().await?;
    let name = test.name();
    let runtime = current_thread()?;
    let (client, guard) = acquire_on(&runtime, &test, &name)?;
    // No thread drives `runtime` from here on, so it behaves as if it were blocked.
    renewals_reach(&test, &client, 3).await?;
    expect!(guard.is_held() && other.try_acquire(&name).await?.is_none());
    drop(guard);
    drop(test.within(8.0, "a free lock", other.acquire(&name)).await??);
    block_in_place(|| drop(runtime));
    Ok(())
}

/// The reply to the first acquire is lost. Dropping the guard must still free the lock, even though the runtime that
/// sent the acquire is blocked.
async fn a_blocked_runtime_frees_what_it_got_after_a_fault(test: Test) -> Outcome {
    let other = test.long_lease_client().await?;
    let (runtime, name) = (current_thread()?, test.name());
    let (client, guard) = block_in_place(|| {
        runtime.block_on(async {
            let client = test.long_lease_client().await?;
            // Warm up with the requests that are sent only once.
            drop(client.lock(&test.name()).acquire().await?);
            until(&test, "a release", || client.locks.statistics().release.answers > 0).await?;
            client.link.lose_next_reply();
            let guard = client.lock(&name).acquire().await?;
            Ok::<_, Failure>((client, guard))
        })
    })?;
    drop(guard);
    let free = test.within(8.0, "a free lock", other.acquire(&name)).await;
    block_in_place(|| drop((client, runtime)));
    drop(free??);
    Ok(())
}

/// Tasks acquire or drop a lock, and then block their thread for longer than a lease. Other locks are still
/// renewed, and dropped locks are freed.
async fn a_task_that_blocks_its_thread_costs_no_other_its_lock(test: Test) -> Outcome {
    const BLOCKED: u32 = 4;
    let runtime = Builder::new_multi_thread().worker_threads(8).enable_all().build()?;
    let (ttl, options) = (medium_ttl(&test), medium_lease_options(&test));
    let client = Arc::new(block_in_place(|| runtime.block_on(test.client_with(options)))?);
    let other = test.long_lease_client().await?;
    let (blocking, mut blocked) = tokio::sync::mpsc::unbounded_channel();
    for number in 0..BLOCKED {
        let (client, name, blocking) = (client.clone(), test.name(), blocking.clone());
        runtime.spawn(async move {
            let guard = client.lock(&name).acquire().await;
            let kept = if number % 2 == 0 {
                Some(guard)
            } else {
                drop(guard);
                let _ = blocking.send(name);
                None
            };
            thread::sleep(ttl.mul_f64(1.5));
            drop(kept);
        });
    }
    let mut dropped = Vec::new();
    for _ in 0..BLOCKED / 2 {
        dropped.push(blocked.recv().await.ok_or("a task that was to block has ended")?);
    }
    let name = test.name();
    let held = {
        let (client, name) = (client.clone(), name.clone());
        runtime.spawn(async move { client.lock(&name).acquire().await }).await??
    };
    for name in &dropped {
        drop(test.within(2.0, "a dropped lock", other.acquire(name)).await??);
    }
    let renewed = Moment::now() + ttl.mul_f64(1.2);
    while Moment::now() < renewed {
        expect!(
            held.is_held(),
            "lost while other tasks blocked their threads: {:?}",
            client.locks.statistics()
        );
        test.sleep_ttls(0.05).await;
    }
    drop(held);
    drop(test.within(8.0, "a free lock", other.acquire(&name)).await??);
    shut_down(runtime);
    Ok(())
}

/// A task drops its wait between two requests, and then blocks the only thread of its runtime.
async fn a_dropped_wait_leaves_the_queue_though_its_thread_blocks(test: Test) -> Outcome {
    let other = test.long_lease_client().await?;
    let (runtime, name) = (current_thread()?, test.name());
    let held = other.acquire(&name).await?;
    let client = block_in_place(|| {
        runtime.block_on(async {
            let client = test.long_lease_client().await?;
            let is_between_requests = || successful_answers(&client) > 0;
            let lock = client.lock(&name);
            let mut wait = pin!(lock.acquire());
            // Check after each poll, because a backend that polls soon sends its next request.
            let answered = poll_fn(|context| match wait.as_mut().poll(context) {
                Poll::Pending if is_between_requests() => Poll::Ready(Ok(())),
                poll => poll.map(|ended| Err(format!("the wait has ended: {ended:?}"))),
            });
            test.within(8.0, "an answer", answered).await?.map_err(Failure::new)?;
            Ok::<_, Failure>(client)
        })
    })?;
    // No thread drives `runtime` from here on, so it behaves as if it were blocked.
    let free = async {
        held.release().await?;
        drop(test.within(8.0, "a free lock", other.acquire(&name)).await??);
        Ok(client.locks.statistics().waiting)
    };
    let waiting: Result<usize, Failure> = free.await;
    block_in_place(|| drop((client, runtime)));
    expect_eq!(waiting?, 0);
    Ok(())
}

/// Renewing, waiting and releasing need no second thread.
async fn a_current_thread_runtime_is_enough(test: Test) -> Outcome {
    on_a_thread(move || async move {
        let client = outage_proof_client(&test).await?;
        let other = test.client().await?;
        let name = test.name();
        let held = client.acquire(&name).await?;
        renewals_reach(&test, &client, 2).await?;
        expect!(held.check_held());
        let asked = next_request(&other);
        let release = async {
            asked.await;
            held.release().await
        };
        let (next, released) = tokio::join!(other.acquire_within(&name, test.limit(8.0)), release);
        expect_eq!(released?, Ended::Released);
        drop(next?.ok_or("it was not handed over")?);
        expect!(client.locks.close(test.ttls(2.0)).await.is_empty());
        Ok(())
    })
    .await
}

/// A hundred locks of one client run out together, because its link is silent.
async fn locks_lost_in_the_background_do_no_harm(test: Test) -> Outcome {
    let client = test.client().await?;
    // Warm up: open the first connection and do all other one-time setup.
    drop(client.acquire(&test.name()).await?);
    let before = tasks();
    let mut guards = Vec::new();
    for _ in 0..100 {
        guards.push(client.acquire(&test.name()).await?);
    }
    client.link.blackhole(Direction::Both);
    for guard in &guards {
        let loss = test.within(4.0, "the loss", guard.ended()).await?;
        expect_eq!(loss, Ended::Lost(Loss::Expired));
    }
    expect_eq!((client.locks.statistics().lost, client.locks.statistics().held), (100, 0));
    client.link.heal();
    drop(guards);
    let again = client.acquire_within(&test.name(), test.limit(8.0)).await?;
    drop(again.ok_or("a free lock is busy")?);
    until(&test, "the end of a hundred keepers", || tasks() <= before + 2).await
}

/// A hundred clients leak no threads, descriptors or tasks, whether or not they are closed.
async fn connecting_and_closing_leaves_nothing_behind(test: Test) -> Outcome {
    let cycle = async |number: u32| {
        // The ttl gives a slow server time to answer the release. A client that is dropped without being closed retries
        // the release until the lease ends.
        let ttl = Duration::from_secs(5);
        let options = test.options().with_ttl(ttl).with_request_timeout(Duration::from_secs(2));
        let client = test.client_with(options).await?;
        let held = client.acquire(&test.name()).await?;
        match number % 3 {
            0 => {
                drop(held);
                expect!(client.locks.close(test.long()).await.is_empty());
            }
            1 => _ = held.release().await?,
            _ => drop(held),
        }
        Outcome::Ok(())
    };
    // The first cycles do the one-time setup.
    for number in 0..10 {
        cycle(number).await?;
    }
    let (alive, threads, descriptors) = (tasks(), entries(THREADS)?, entries("/dev/fd")?);
    let cycles = test.rounds(100, 300);
    for number in 0..cycles {
        cycle(number).await?;
    }
    // Tolerate some growth, because a real leak would add a thread or a descriptor in every cycle.
    let some = cycles as usize / 2;
    let flat = || {
        let counted = |path, before| entries(path).is_ok_and(|now| now < before + some);
        tasks() <= alive + 2 && counted(THREADS, threads) && counted("/dev/fd", descriptors)
    };
    if until(&test, "flat", flat).await.is_err() {
        return Err(Failure::new(format!(
            "after {cycles} clients: {alive} tasks became {}, {threads} threads {}, {descriptors} descriptors {}",
            tasks(),
            entries(THREADS)?,
            entries("/dev/fd")?,
        )));
    }
    Ok(())
}

const THREADS: &str = "/proc/self/task";

fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

fn entries(directory: &str) -> io::Result<usize> {
    // Only Linux lists threads.
    if directory == THREADS && cfg!(not(target_os = "linux")) {
        Ok(0)
    } else {
        Ok(fs::read_dir(directory)?.count())
    }
}
