//! Tests that a service's long-running loops, such as `Lock::repeat`, survive failed work and server outages.

use std::{future::pending, sync::Arc, time::Duration};

use lock_core::{
    ErrorKind, Locks,
    recipes::{Attempt, Election, Leadership, Outcome, Schedule},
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

fn election(locks: &Locks) -> Election {
    Election::new(locks.lock("scheduler").unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_leader_campaigns_again_however_its_term_ends_and_resigns_when_it_is_stopped() {
    let (world, (log, _default)) = (World::new(), Log::start(tracing::Level::ERROR));
    let (locks, _) = world.client();
    let (election, lock) = (election(&locks), locks.lock("scheduler").unwrap());
    let work = async |term: &Leadership| match term.fencing_token().value() {
        1 => panic!("a bug in the work"),
        2 => Err("the disk is full"),
        3 => Ok(()),
        4 => {
            lock.evict().await.unwrap();
            pending().await
        }
        _ => pending().await,
    };
    let stop = async {
        sleep(MINUTE).await;
        let leader = election.leader().await.unwrap().unwrap();
        assert_eq!((leader.address.as_str(), leader.token.value()), ("here", 5));
    };
    election.run("here", stop, work).await.unwrap();
    assert!(lock.status().await.unwrap().holders.is_empty());
    assert!(["a bug in the work", "the disk is full"].iter().all(|text| log.text().contains(text)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_stops_working_during_an_outage_and_leads_again_after_it() {
    for injection in [Injection::Refuse, Injection::HangBefore, Injection::Deny] {
        let (locks, script) = World::new().client();
        let (election, terms) = (election(&locks), Arc::new(()));
        let in_task = Arc::downgrade(&terms);
        let work = async move |_: &Leadership| {
            let _working = in_task.upgrade();
            pending::<lock_core::Result<()>>().await
        };
        let task = tokio::spawn(async move { election.run("here", pending::<()>(), work).await });
        let is_working_after = async |time| {
            sleep(time).await;
            Arc::strong_count(&terms) == 2
        };
        assert!(is_working_after(MINUTE).await);
        cut_off(&script, injection);
        assert!(!is_working_after(OUTAGE).await);
        script.heal();
        assert!(is_working_after(MINUTE).await);
        locks.close(MINUTE).await;
        assert_eq!(task.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_for_a_server_that_is_down_but_not_for_one_that_refuses_it() {
    for (injection, expected) in [(Injection::Refuse, Ok(())), (Injection::Deny, Err(ErrorKind::Denied))] {
        let ((locks, script), to) = (World::new().client(), "team".to_owned());
        cut_off(&script, injection);
        let task = tokio::spawn(async move {
            election(&locks).run("here", sleep(OUTAGE), async |_| report(&to).await).await
        });
        assert_eq!(task.await.unwrap().map_err(|error| error.kind()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_acts_as_the_guard_until_its_run_ends() {
    let world = World::new();
    let (lock, _) = Calendar::new(&world).replica(&world);
    let mut kept = None;
    sleep(MINUTE / 2).await;
    let work = async |attempt: Attempt| {
        attempt.write_record("line 5000").await?;
        assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::Deadlock);
        kept = Some(attempt);
        Ok::<_, lock_core::Error>(())
    };
    lock.repeat_mut(&every_minute(), sleep(MINUTE), work).await.unwrap();
    assert_eq!(lock.read_record().await.unwrap().unwrap().value, b"line 5000");
    let (kept, _next) = (kept.unwrap(), lock.try_acquire().await.unwrap());
    assert_eq!(kept.ensure(Duration::ZERO).unwrap_err().kind(), ErrorKind::Lost);
    assert!(kept.run(async { panic!("this runs without the lock") }).await.is_err());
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
