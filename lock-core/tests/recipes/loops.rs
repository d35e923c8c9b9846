//! Tests that a service's long-running loops, such as `Lock::repeat`, survive failed work and server outages.

use std::{future::pending, sync::Arc, time::Duration};

use lock_core::{
    Locks,
    recipes::{Election, Outcome, Schedule},
};
use tokio::time::{sleep, timeout};

use crate::{
    calendar::Calendar,
    support::{
        Log, World,
        faulty::{Injection, RequestKind, Script},
        secs,
    },
};

const MINUTE: Duration = Duration::from_secs(60);

/// The length of a simulated outage. It is far longer than a lease, after which `acquire` stops waiting for the server.
const OUTAGE: Duration = Duration::from_secs(1800);

fn every_minute() -> Schedule {
    Schedule::cron("* * * * *").unwrap()
}

fn cut_off(script: &Script, injection: Injection) {
    use RequestKind::{Acquire, Read, Release, Renew, Write};
    for kind in [Acquire, Renew, Release, Read, Write] {
        script.always(kind, injection);
    }
}

struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("in a destructor");
    }
}

#[tokio::test(start_paused = true)]
async fn repeat_survives_every_failure_of_the_work() {
    let (world, (log, _default)) = (World::new(), Log::start(tracing::Level::ERROR));
    let (options, clock) = (World::options().with_max_hold(secs(20)), Arc::new(Calendar::new(&world)));
    let lock = Locks::with_clock(world.store, options, clock).unwrap().lock("report").unwrap();
    sleep(MINUTE / 2).await;
    let mut run = 0;
    let work = |_| {
        run += 1;
        assert!(run != 1, "in the closure");
        async move {
            sleep(secs(1)).await;
            match run {
                2 => panic!("in the future"),
                3 => Err("an error"),
                4 => {
                    let _dropped_at_the_loss = PanicsOnDrop;
                    pending().await
                }
                5 => pending().await,
                _ => Ok(()),
            }
        }
    };
    lock.repeat(&every_minute(), sleep(6 * MINUTE), work).await.unwrap();
    let outcomes: Vec<_> = lock.history().await.unwrap().runs.iter().rev().map(|run| run.outcome).collect();
    assert_eq!(outcomes[..4], [Outcome::Failed(None); 4]);
    assert_eq!(outcomes[4..], [Outcome::Lost, Outcome::Done]);
    for cause in ["panicked: in the closure", "panicked: in the future", "an error", "the lock was lost"] {
        assert!(log.text().contains(cause), "{}", log.text());
    }
}

#[tokio::test(start_paused = true)]
async fn repeat_survives_an_outage_at_startup_between_runs_and_during_a_run() {
    use Injection::{Deny, HangBefore, LoseReply, Refuse};
    for (injection, begins) in [
        (Refuse, 0),
        (HangBefore, 0),
        (Refuse, 90),
        (Deny, 90),
        (HangBefore, 62),
        (LoseReply, 62),
        (Deny, 62),
    ] {
        let world = World::new();
        let (lock, script) = Calendar::new(&world).replica(&world);
        let outage = async {
            if begins > 0 {
                sleep(secs(begins)).await;
            }
            cut_off(&script, injection);
            sleep(OUTAGE).await;
            script.heal();
            sleep(4 * MINUTE).await;
        };
        let work = async |_| {
            sleep(secs(5)).await;
            Ok::<_, String>(())
        };
        lock.repeat(&every_minute(), outage, work).await.unwrap();
        let runs = lock.history().await.unwrap().runs;
        assert!(
            runs[..4].iter().all(|run| run.outcome == Outcome::Done),
            "{injection:?} at {begins}: {runs:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_observer_of_an_election_survives_an_outage() {
    for injection in [Injection::Refuse, Injection::HangBefore] {
        let world = World::new();
        let (follower, script) = world.client();
        let mut observer = Election::new(follower.lock("scheduler").unwrap()).observe();
        assert_eq!(observer.next().await.unwrap(), None);
        cut_off(&script, injection);
        let next = tokio::spawn(async move { observer.next().await });
        let election = Election::new(world.client().0.lock("scheduler").unwrap());
        let _leadership = election.campaign("there").await.unwrap();
        sleep(OUTAGE).await;
        script.heal();
        assert_eq!(timeout(secs(5), next).await.unwrap().unwrap().unwrap().unwrap().address, "there");
    }
}

async fn report(to: &str) -> Result<(), Box<dyn std::error::Error>> {
    tokio::task::yield_now().await;
    assert_eq!(to, "team");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_spawned_task_repeats_closures_that_borrow_or_own_their_state() {
    let world = World::new();
    let (lock, _) = Calendar::new(&world).replica(&world);
    let (schedule, to) = (every_minute(), "team".to_owned());
    sleep(MINUTE / 2).await;
    let task = tokio::spawn(async move {
        lock.repeat(&schedule, sleep(MINUTE), async |_| report(&to).await).await?;
        lock.repeat::<_, _>(&schedule, sleep(MINUTE), |_| report(&to)).await?;
        lock.repeat_mut(&schedule, sleep(MINUTE), async move |_| report(&to).await).await?;
        lock.history().await
    });
    let outcomes: Vec<_> = task.await.unwrap().unwrap().runs.iter().map(|run| run.outcome).collect();
    assert_eq!(outcomes, [Outcome::Done; 3]);
}

#[tokio::test(start_paused = true)]
async fn repeat_mut_keeps_its_state_after_a_panic() {
    let world = World::new();
    let (lock, _) = Calendar::new(&world).replica(&world);
    sleep(MINUTE / 2).await;
    let mut runs = 0;
    let work = async |_| {
        runs += 1;
        report(if runs == 1 { "nobody" } else { "team" }).await
    };
    lock.repeat_mut(&every_minute(), sleep(3 * MINUTE), work).await.unwrap();
    assert_eq!(runs, 3);
}
