//! Tests editing, retrying, pausing and resetting a job. Time is paused, and begins on a Monday.

use std::sync::Arc;

use lock_core::{
    __private::history_and_past_times,
    ErrorKind, Lock, Locks,
    backend::{Clock, Mutex},
    memory::Memory,
    recipes::{Next, Once, Outcome, Schedule, Skip, Slot, Verdict},
};
use tokio::time::{sleep, timeout};

use crate::{
    calendar::{Calendar, DAY, HOUR, at},
    support::{
        Log, World, due,
        faulty::{Injection, RequestKind},
        secs,
    },
};

impl Calendar {
    /// Advances the clock to this second, and starts the job as cron would.
    async fn start(&self, lock: &Lock, schedule: &Schedule, second: u64) -> Once {
        self.skip_to(second);
        lock.once(&schedule.slot_at(self.wall_time()).unwrap()).await.unwrap()
    }

    /// Repeats a job in the background, and returns the second of each start. `work` returns the duration of a
    /// successful run.
    fn repeat(
        &self,
        locks: &[Lock],
        schedule: &Schedule,
        work: fn(u32) -> Option<u64>,
    ) -> Arc<Mutex<Vec<u64>>> {
        let starts = Arc::<Mutex<Vec<u64>>>::default();
        for lock in locks {
            let (calendar, lock, schedule, starts) =
                (self.clone(), lock.clone(), schedule.clone(), starts.clone());
            tokio::spawn(async move {
                let work = async |attempt: lock_core::recipes::Attempt| {
                    starts.lock().push(calendar.second());
                    sleep(secs(work(attempt.number).ok_or("no paper")?)).await;
                    Ok::<_, &str>(())
                };
                lock.repeat(&schedule, std::future::pending::<()>(), work).await.unwrap();
            });
        }
        starts
    }

    async fn sleep_to(&self, second: u64) {
        sleep(secs(second - self.second())).await;
    }
}

fn cron(expression: &str) -> Schedule {
    Schedule::cron(expression).unwrap().in_time_zone("UTC").unwrap()
}

fn replicas(count: usize) -> (Calendar, Vec<Lock>) {
    let world = World::new();
    let calendar = Calendar::new(&world);
    let locks = (0..count).map(|_| calendar.replica(&world).0).collect();
    (calendar, locks)
}

async fn complete(once: Once) {
    let Once::Due(job) = once else { panic!("{once:?}") };
    job.complete().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn retries_wait_longer_each_time_on_any_number_of_replicas() {
    for count in [1, 3] {
        let (calendar, locks) = replicas(count);
        let schedule = cron("10 * * * *").with_max_attempts(4).with_retry_after(secs(30));
        let starts = calendar.repeat(&locks, &schedule, |_| None);
        calendar.sleep_to(640).await;
        let history = locks[0].history().await.unwrap();
        assert_eq!(history.next, Some(Next::Attempt { number: 3, of: Some(4) }));
        assert_eq!(history.retry_at, Some(at(690)));
        calendar.sleep_to(HOUR).await;
        assert_eq!(*starts.lock(), [600, 630, 690, 810], "{count}");
        assert_eq!(locks[0].history().await.unwrap().next, Some(Next::At(at(HOUR + 600))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_a_retry_unless_the_run_was_interrupted_or_the_slot_ends_first() {
    let (calendar, locks) = replicas(1);
    let slot = cron("@hourly").with_retry_after(secs(1000)).slot_at(at(0)).unwrap();
    for (second, outcome) in
        [(0, Outcome::Failed(None)), (1000, Outcome::Interrupted), (1000, Outcome::TimedOut)]
    {
        let job = due(&locks[0], &slot).await;
        assert_eq!(calendar.second(), second);
        job.fail(outcome).await.unwrap();
    }
    assert!(matches!(locks[0].once(&slot).await.unwrap(), Once::Skipped(Skip::NoTimeToRetry)));
    assert_eq!(locks[0].history().await.unwrap().next, Some(Next::At(at(HOUR))));
}

#[tokio::test(start_paused = true)]
async fn a_replica_promises_no_attempt_that_it_does_not_make_and_obeys_a_reset() {
    let (calendar, locks) = replicas(1);
    let starts = calendar.repeat(&locks, &cron("10 * * * *").with_max_attempts(3), |_| None);
    calendar.sleep_to(1001).await;
    assert_eq!(locks[0].history().await.unwrap().next, Some(Next::At(at(HOUR + 600))));
    locks[0].acquire().await.unwrap().reset_slots().await.unwrap().unwrap();
    assert_eq!(locks[0].history().await.unwrap().next, Some(Next::Attempt { number: 1, of: Some(3) }));
    calendar.sleep_to(HOUR).await;
    assert_eq!(*starts.lock(), [600, 1010]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_the_run_finish_and_no_burst_follows() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let (calendar, locks) = replicas(2);
    let schedule = cron("*/10 * * * *");
    let starts = calendar.repeat(&locks, &schedule, |_| Some(100));
    calendar.sleep_to(650).await;
    let pause = locks[0].pause(None).await.unwrap();
    calendar.sleep_to(2000).await;
    let history = locks[1].history().await.unwrap();
    assert_eq!(
        (history.pause.as_ref(), history.next, history.runs[0].outcome),
        (Some(&pause), None, Outcome::Done)
    );
    assert_eq!([locks[1].resume().await.unwrap(), locks[1].resume().await.unwrap()], [Some(pause), None]);
    assert_eq!(locks[1].history().await.unwrap().next, Some(Next::At(at(2400))));
    // A new replica normally catches up on the latest scheduled time, but must not do so if that time fell within the
    // pause.
    let later = calendar.repeat(&locks[..1], &schedule, |_| Some(0));
    calendar.sleep_to(2399).await;
    assert_eq!((starts.lock().clone(), later.lock().len()), (vec![0, 600], 0));
    locks[0].pause(Some(secs(1))).await.unwrap();
    assert_eq!(locks[1].history().await.unwrap().next, Some(Next::At(at(2400))));
    locks[0].pause(Some(secs(300))).await.unwrap();
    calendar.sleep_to(3200).await;
    assert_eq!([&starts.lock()[2..], &later.lock()].concat(), [3000]);
    assert!(
        log.text().contains("was not started for 2027-07-05T00:20:00Z: it was paused by "),
        "{}",
        log.text()
    );
    assert!(!log.text().contains("missed"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn a_replica_reports_missed_times_and_an_outage() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let world = World::new();
    let calendar = Calendar::new(&world);
    let (lock, script) = calendar.replica(&world);
    calendar.repeat(&[lock], &cron("0,1,2,3,30 * * * *"), |_| Some(200));
    calendar.sleep_to(1700).await;
    let missed =
        "missed the times from 2027-07-05T00:01:00Z to 2027-07-05T00:02:00Z: the previous run took 3m 20s";
    assert!(log.text().contains(missed), "{}", log.text());
    script.always(RequestKind::Read, Injection::Refuse);
    calendar.sleep_to(1900).await;
    script.heal();
    calendar.sleep_to(2000).await;
    let count = |text| log.text().matches(text).count();
    assert_eq!(
        ["missed", "is unavailable", "available again, after 3m"].map(count),
        [1; 3],
        "{}",
        log.text()
    );
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_changes_nothing() {
    let (calendar, locks) = replicas(1);
    let (lock, slot) = (&locks[0], Slot::key("v1").unwrap());
    assert_eq!(lock.dry_run(&slot).await.unwrap(), Verdict::Due(1));
    sleep(secs(5)).await;
    let (_, verdict) = lock.ticker(&cron("@daily")).dry_run().await.unwrap();
    assert_eq!(verdict, Verdict::Skipped(Skip::NewSchedule(at(5))));
    assert_eq!(lock.history().await.unwrap(), Default::default());
    due(lock, &slot).await.complete().await.unwrap();
    assert!(matches!(lock.dry_run(&slot).await.unwrap(), Verdict::Done(_)));

    replica(&calendar, lock, &cron("10 * * * *"), 100, false).await;
    calendar.sleep_to(700).await;
    let (_, verdict) = lock.ticker(&cron("10 * * * *")).dry_run().await.unwrap();
    assert_eq!(verdict.to_string(), "attempt 1 is due");
}

/// Runs one replica until the second `until`, and returns the second at which each run started. If `fails` is set,
/// every run fails.
async fn replica(calendar: &Calendar, lock: &Lock, schedule: &Schedule, until: u64, fails: bool) -> Vec<u64> {
    let mut starts = Vec::new();
    let work = |_| {
        starts.push(calendar.second());
        std::future::ready(if fails { Err("no paper") } else { Ok(()) })
    };
    lock.repeat(schedule, calendar.sleep_to(until), work).await.unwrap();
    starts
}

#[tokio::test(start_paused = true)]
async fn an_edit_keeps_due_times_that_both_schedules_share_and_reports_the_others() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let (calendar, locks) = replicas(1);
    let runs = async |rule, until, fails| replica(&calendar, &locks[0], &cron(rule), until, fails).await;
    assert_eq!(runs("10 * * * *", 700, true).await, [600]);
    assert!(
        log.text().contains("attempt 1 for 2027-07-05T00:10:00Z did not complete the job; without"),
        "{}",
        log.text()
    );
    assert_eq!(locks[0].history().await.unwrap().attempt_of_new_replica, Some(2));
    assert_eq!(runs("10,40 * * * *", 800, false).await, [700], "unfinished");
    calendar.sleep_to(2500).await;
    assert_eq!(runs("40 * * * *", 2600, false).await, [2500], "missed");
    calendar.sleep_to(HOUR + 2500).await;
    assert_eq!(runs("41 * * * *", HOUR + 2600, false).await, [0; 0]);
    assert_eq!(log.text().matches("now has a new schedule").count(), 1, "{}", log.text());
    assert!(log.text().contains("was not completed for 2027-07-05T01:40:00Z"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn late_starts_with_two_spellings_of_a_schedule_lose_no_run() {
    let (calendar, locks) = replicas(1);
    for (day, rule) in (0..).zip(["0 3 * * *", "0 3 * * 0-6", "0 3 * * *"]) {
        complete(calendar.start(&locks[0], &cron(rule), day * DAY + 3 * HOUR + 300).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn another_time_zone_of_a_replica_is_an_edit() {
    let (calendar, locks) = replicas(1);
    assert_eq!(replica(&calendar, &locks[0], &cron("10 * * * *"), 700, false).await, [600]);
    let moved = cron("10 * * * *").in_time_zone("Asia/Kolkata").unwrap();
    assert_eq!(replica(&calendar, &locks[0], &moved, 800, false).await, [0; 0]);
    let history = locks[0].history().await.unwrap();
    assert_eq!(
        (history.time_zone.as_deref(), history.next),
        (Some("Asia/Kolkata"), Some(Next::At(at(2400))))
    );
    assert_eq!(replica(&calendar, &locks[0], &moved, 2500, false).await, [2400]);
}

#[tokio::test(start_paused = true)]
async fn a_machine_in_another_time_zone_is_refused_unless_its_schedule_differs_too() {
    let daily = Schedule::every(secs(DAY)).unwrap().in_time_zone("UTC").unwrap();
    for (first, second, is_refused) in [
        (cron("10 * * * *"), cron("10 * * * *"), true),
        (cron("10 * * * *"), cron("10 */1 * * *"), false),
        (daily.clone(), daily, true),
    ] {
        let (calendar, locks) = replicas(1);
        complete(calendar.start(&locks[0], &first, 600).await).await;
        calendar.skip_to(2400);
        let slot = second.in_time_zone("Asia/Kolkata").unwrap().slot_at(at(2400)).unwrap();
        let errors = [locks[0].dry_run(&slot).await.err(), locks[0].once(&slot).await.err()];
        assert_eq!(
            errors.map(|it| it.map(|it| it.kind())),
            [is_refused.then_some(ErrorKind::InvalidInput); 2]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_in_the_old_or_a_forgotten_time_zone_does_not_run_the_job_twice() {
    let moved = cron("10 * * * *").in_time_zone("Asia/Kathmandu").unwrap();
    // The second replica uses the zone of this machine, which the tests set to UTC.
    for (schedule, begins) in [(cron("10 * * * *"), 0), (Schedule::cron("10 * * * *").unwrap(), 2000)] {
        let (log, _default) = Log::start(tracing::Level::ERROR);
        let (calendar, locks) = replicas(2);
        let run = async |lock, schedule, begins| {
            calendar.sleep_to(begins).await;
            replica(&calendar, lock, schedule, 2 * HOUR, false).await
        };
        let (other, new) = tokio::join!(run(&locks[0], &schedule, begins), run(&locks[1], &moved, 700));
        assert_eq!((other.iter().find(|start| **start > 700), new), (None, vec![1500, HOUR + 1500]));
        assert!(log.text().contains("could not start the job"), "{}", log.text());
    }
}

#[tokio::test(start_paused = true)]
async fn the_history_shows_what_is_due_after_an_edit() {
    for (fails, edited_at, rule, next, attempt) in [
        (true, 800, "10,40 * * * *", 2400, Some(2)),
        (true, 800, "40 * * * *", 2400, None),
        (false, HOUR + 800, "10,40 * * * *", HOUR + 600, None),
        (false, HOUR + 800, "40 * * * *", HOUR + 2400, None),
    ] {
        let (calendar, locks) = replicas(1);
        replica(&calendar, &locks[0], &cron("10 * * * *"), 700, fails).await;
        calendar.sleep_to(edited_at).await;
        let _ = timeout(secs(1), locks[0].ticker(&cron(rule)).next()).await;
        let (history, past) = history_and_past_times(&locks[0]).await.unwrap();
        assert_eq!(
            (history.next, history.attempt_of_new_replica),
            (Some(Next::At(at(next))), attempt),
            "{rule}"
        );
        let since = if next == HOUR + 600 { next } else { edited_at };
        assert_eq!(past, Some(at(since)..at(next)), "{rule}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ticker_returns_a_slot_that_nobody_starts_only_once_and_after_a_reset_only_once_per_check() {
    let (calendar, locks) = replicas(1);
    let mut ticker = locks[0].ticker(&cron("10 * * * *").with_retry_after(secs(5)));
    let mut next = async || (ticker.next().await.unwrap(), calendar.second());
    due(&locks[0], &next().await.0).await.complete().await.unwrap();
    assert_eq!([next().await.1, next().await.1], [HOUR + 600, 2 * HOUR + 600]);
    locks[0].acquire().await.unwrap().reset_slots().await.unwrap();
    assert_eq!([next().await.1, next().await.1], [2 * HOUR + 600, 2 * HOUR + 610]);
}

#[tokio::test(start_paused = true)]
async fn a_ticker_returns_its_slot_again_if_it_is_told_to_retry() {
    let (calendar, locks) = replicas(1);
    let mut ticker = locks[0].ticker(&cron("10 * * * *"));
    let slot = ticker.next().await.unwrap();
    ticker.retry();
    assert_eq!((ticker.next().await.unwrap(), calendar.second()), (slot, 601));
}

#[tokio::test(start_paused = true)]
async fn a_reset_removes_all_that_a_machine_with_a_wrong_clock_has_recorded() {
    let (world, schedule) = (World::new(), cron("@hourly"));
    let calendar = Calendar::new(&world);
    let (lock, wrong) = (calendar.replica(&world).0, calendar.ahead(365 * DAY));
    complete(wrong.start(&wrong.replica(&world).0, &schedule, 0).await).await;
    let slot = schedule.slot_at(at(0)).unwrap();
    assert_eq!(lock.once(&slot).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    lock.acquire().await.unwrap().reset_slots().await.unwrap();
    let history = lock.history().await.unwrap();
    assert_eq!((history.last_done, history.next), (None, Some(Next::Attempt { number: 1, of: None })));
    complete(lock.once(&slot).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_start_outlasts_a_failed_first_read_unless_the_failure_is_permanent() {
    let world = World::new();
    let ((lock, script), slot) = (Calendar::new(&world).replica(&world), Slot::key("v1").unwrap());
    script.next(RequestKind::Read, Injection::Deny);
    assert_eq!(lock.once(&slot).await.unwrap_err().kind(), ErrorKind::Denied);
    script.next(RequestKind::Read, Injection::Refuse);
    complete(lock.once(&slot).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_reports_each_time_that_nobody_has_started_and_no_other() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let (calendar, locks) = replicas(2);
    let (schedule, count) =
        (cron("1-4 * * * *").with_max_attempts(1), |text| log.text().matches(text).count());
    calendar.repeat(&locks, &schedule, |_| Some(125));
    calendar.sleep_to(HOUR).await;
    assert_eq!(
        [count("00:01:00Z"), count("the job has missed 2027-07-05T00:02:00Z: the previous")],
        [0, 1],
        "{}",
        log.text()
    );

    let busy = locks[0].acquire().await.unwrap();
    calendar.sleep_to(HOUR + 190).await;
    assert_eq!(
        count("not started for 2027-07-05T01:01:00Z: the lock was not available"),
        2,
        "{}",
        log.text()
    );
    drop(busy);
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_says_why_it_does_not_retry() {
    let schedule = cron("10 * * * *");
    for (schedule, why) in [
        (schedule.clone().with_max_attempts(1), "its attempts (1) are used up"),
        (schedule.with_retry_after(secs(HOUR)), "it has failed, and its next time comes before"),
    ] {
        let (log, _default) = Log::start(tracing::Level::WARN);
        let (calendar, locks) = replicas(1);
        for (until, starts) in [(700, 1), (800, 0)] {
            assert_eq!(replica(&calendar, &locks[0], &schedule, until, true).await.len(), starts);
        }
        assert!(
            log.text().contains(&format!("not retried for 2027-07-05T00:10:00Z: {why}")),
            "{}",
            log.text()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_that_cannot_be_read_stops_the_job_unless_the_user_may_not_read_it() {
    for fault in [Injection::Refuse, Injection::Deny] {
        let world = World::new();
        let ((lock, script), slot) = (Calendar::new(&world).replica(&world), Slot::key("v1").unwrap());
        lock.pause(None).await.unwrap();
        // Each call reads the job's progress and its history before the pause.
        let fail_third_read =
            || [Injection::Pass, Injection::Pass, fault].map(|it| script.next(RequestKind::Read, it));
        fail_third_read();
        assert_eq!(lock.dry_run(&slot).await.ok(), (fault == Injection::Deny).then_some(Verdict::Due(1)));
        fail_third_read();
        let once = lock.begin(lock.acquire().await.unwrap(), &slot).await;
        assert_eq!(matches!(once, Ok(Once::Due(_))), fault == Injection::Deny, "{once:?}");
        assert_eq!(lock.history().await.unwrap().ignores_pauses, fault == Injection::Deny);
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_runs_log_no_warning() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let (_, locks) = replicas(1);
    for slot in [Slot::key("v1"), Slot::between(at(0), at(HOUR))].map(Result::unwrap) {
        due(&locks[0], &slot).await.fail(Outcome::Failed(None)).await.unwrap();
        due(&locks[0], &slot).await.complete().await.unwrap();
        assert!(matches!(locks[0].once(&slot).await.unwrap(), Once::Done(_)));
    }
    assert_eq!(log.text(), "");
}

#[tokio::test(start_paused = true)]
async fn a_run_by_an_old_replica_or_by_hand_leaves_the_new_schedule_in_the_history() {
    let (calendar, locks) = replicas(2);
    let (old, new) = (cron("*/10 * * * *"), cron("45 * * * *"));
    let later = async {
        calendar.sleep_to(100).await;
        replica(&calendar, &locks[1], &new, 700, false).await
    };
    assert_eq!(
        tokio::join!(replica(&calendar, &locks[0], &old, 700, false), later),
        (vec![0, 600], vec![0; 0])
    );
    let by_hand = Schedule::every(secs(60)).unwrap().slot_at(at(700)).unwrap().again();
    due(&locks[0], &by_hand).await.complete().await.unwrap();
    let history = locks[0].history().await.unwrap();
    assert_eq!((history.schedule.as_deref(), history.next), (Some("45 * * * *"), Some(Next::At(at(2700)))));
}

#[tokio::test(start_paused = true)]
async fn a_time_that_was_missed_before_a_pause_is_caught_up_after_it() {
    let (calendar, locks) = replicas(1);
    replica(&calendar, &locks[0], &cron("10 * * * *"), 100, false).await;
    calendar.sleep_to(700).await;
    locks[0].pause(Some(secs(50))).await.unwrap();
    calendar.sleep_to(800).await;
    assert_eq!(replica(&calendar, &locks[0], &cron("10 * * * *"), 900, false).await, [800]);
}

#[tokio::test(start_paused = true)]
async fn a_start_with_a_timeout_waits_only_for_a_retry_within_it_and_notices_a_reset() {
    let (calendar, locks) = replicas(1);
    let (lock, slot) = (&locks[0], Slot::key("v1").unwrap().with_retry_after(secs(1000)));
    let start = async |timeout| {
        lock.once_with(&slot, Some(secs(timeout)), |left| lock.acquire_within(left.unwrap())).await.unwrap()
    };
    let job = due(lock, &slot).await;
    assert!(start(5).await.is_none());
    job.fail(Outcome::Failed(None)).await.unwrap();
    assert!(matches!(start(999).await, Some(Once::Skipped(Skip::RetryAt(time))) if time == at(1005)));
    assert_eq!(calendar.second(), 5);
    let reset = async {
        calendar.sleep_to(100).await;
        lock.acquire().await.unwrap().reset_key("v1").await.unwrap();
    };
    complete(tokio::join!(start(2000), reset).0.unwrap()).await;
    assert_eq!(calendar.second(), 105);
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_is_retried_within_its_slot() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let world = World::new();
    let calendar = Calendar::new(&world);
    let (lock, script) = calendar.replica(&world);
    let starts = calendar.repeat(&[lock], &cron("10 * * * *"), |_| Some(0));
    calendar.sleep_to(500).await;
    script.always(RequestKind::Acquire, Injection::Deny);
    calendar.sleep_to(695).await;
    script.heal();
    calendar.sleep_to(HOUR).await;
    assert_eq!(*starts.lock(), [700]);
    assert_eq!(log.text().matches("permission denied").count(), 1, "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn a_refusal_at_startup_is_an_error_unless_the_ticker_is_told_to_retry() {
    let world = World::new();
    let calendar = Calendar::new(&world);
    let ((lock, script), schedule) = (calendar.replica(&world), cron("10 * * * *"));
    script.always(RequestKind::Read, Injection::Deny);
    assert_eq!(lock.ticker(&schedule).next().await.unwrap_err().kind(), ErrorKind::Denied);
    let mut ticker = lock.ticker(&schedule).with_retry_after_refusal(secs(30));
    let allow = async {
        calendar.sleep_to(610).await;
        script.heal();
    };
    let slot = tokio::join!(ticker.next(), allow).0.unwrap();
    assert_eq!((slot.start(), calendar.second()), (Some(at(600)), 630));
}

#[tokio::test(start_paused = true)]
async fn a_missed_time_starts_only_within_the_catch_up_limit() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let (calendar, locks) = replicas(1);
    let schedule = cron("10 * * * *").with_catch_up(secs(60));
    for (second, starts) in [(1, 0), (660, 1), (HOUR + 661, 0)] {
        calendar.sleep_to(second).await;
        assert_eq!(replica(&calendar, &locks[0], &schedule, second + 50, false).await.len(), starts);
    }
    assert!(log.text().contains("01:10:00Z: it is more than 1m late"), "{}", log.text());
    assert_eq!(locks[0].history().await.unwrap().next, Some(Next::At(at(2 * HOUR + 600))));
    locks[0].acquire().await.unwrap().reset_slots().await.unwrap();
    assert_eq!(replica(&calendar, &locks[0], &schedule, 2 * HOUR, false).await, [HOUR + 711]);
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_job_that_comes_back_waits_for_its_next_time() {
    for (fails, back, next) in [(false, HOUR + 900, 2 * HOUR + 600), (true, 900, HOUR + 600)] {
        let (calendar, locks) = replicas(1);
        let (lock, schedule) = (&locks[0], cron("10 * * * *"));
        assert_eq!(replica(&calendar, lock, &schedule, 700, fails).await, [600]);
        assert!(lock.forget(&lock.acquire().await.unwrap()).await.unwrap());
        calendar.sleep_to(back).await;
        assert_eq!(replica(&calendar, lock, &schedule, next + 1, false).await, [next]);
        assert_eq!(lock.history().await.unwrap().runs.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_are_reported_as_an_outage_only_if_they_last() {
    let (log, _default) = Log::start(tracing::Level::WARN);
    let world = World::new();
    let calendar = Calendar::new(&world);
    let (lock, script) = calendar.replica(&world);
    let starts = calendar.repeat(&[lock], &cron("10,20 * * * *"), |_| Some(0));
    for (from, to, reports) in [(599, 606, 0), (1199, 1230, 2)] {
        calendar.sleep_to(from).await;
        script.always(RequestKind::Read, Injection::HangAfter);
        calendar.sleep_to(to).await;
        script.heal();
        calendar.sleep_to(to + 20).await;
        assert_eq!(log.text().matches("the server is").count(), reports, "{}", log.text());
    }
    assert_eq!(starts.lock().len(), 2);
}

/// The history shortens all these keys to the same text.
fn long_key(number: u32) -> Slot {
    Slot::key(format!("/srv/incoming/customers/2027-01/part-{number}.csv"))
        .unwrap()
        .with_retry_after(secs(1000))
}

#[tokio::test(start_paused = true)]
async fn long_keys_that_begin_alike_keep_their_own_retry_delays() {
    let (calendar, locks) = replicas(1);
    let target = Locks::with_clock(World::new().store, World::options(), Arc::new(calendar.clone())).unwrap();
    for (number, second) in [(1, 10), (2, 20)] {
        calendar.sleep_to(second).await;
        due(&locks[0], &long_key(number)).await.fail(Outcome::Failed(None)).await.unwrap();
    }
    calendar.sleep_to(30).await;
    due(&locks[0], &long_key(3)).await.complete().await.unwrap();
    let retry_at = |second| Verdict::Skipped(Skip::RetryAt(at(second)));
    assert_eq!(locks[0].dry_run(&long_key(1)).await.unwrap(), retry_at(1010));
    assert_eq!(locks[0].dry_run(&long_key(2)).await.unwrap(), retry_at(1020));

    // A copy has no tokens in its history, so both keys count from the latest failure.
    locks[0].copy_to(&target, secs(1)).await.unwrap().unwrap();
    for number in [1, 2] {
        assert_eq!(target.lock("report").unwrap().dry_run(&long_key(number)).await.unwrap(), retry_at(1020));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copied_long_key_keeps_its_retry_delay_beside_a_key_with_more_attempts() {
    let (calendar, locks) = replicas(1);
    let target = Locks::with_clock(World::new().store, World::options(), Arc::new(calendar.clone())).unwrap();
    for (number, second) in [(2, 10), (1, 1000), (2, 1020)] {
        calendar.sleep_to(second).await;
        due(&locks[0], &long_key(number)).await.fail(Outcome::Failed(None)).await.unwrap();
    }
    locks[0].copy_to(&target, secs(1)).await.unwrap().unwrap();
    let verdict = target.lock("report").unwrap().dry_run(&long_key(1)).await.unwrap();
    assert_eq!(verdict, Verdict::Skipped(Skip::RetryAt(at(2000))));
}

#[tokio::test(start_paused = true)]
async fn a_forced_run_of_a_done_key_that_a_pause_stops_adds_no_run_to_the_history() {
    let lock = Locks::new(Memory::new()).unwrap().lock("migrate").unwrap();
    let key = Slot::key("v2").unwrap();
    due(&lock, &key).await.complete().await.unwrap();
    lock.pause(None).await.unwrap();
    assert!(matches!(lock.once(&key.again()).await.unwrap(), Once::Skipped(Skip::Paused(_))));
    assert_eq!(lock.history().await.unwrap().runs.len(), 1);
}
