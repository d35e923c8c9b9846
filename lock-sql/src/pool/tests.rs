//! Tests when a pool grows. The rules depend on milliseconds, so these tests use paused time instead of a server.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use async_trait::async_trait;
use lock_core::{ErrorKind, Result};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::*;

/// Counts the attempts to connect, and refuses those beyond its limit. Its idle connections never answer.
#[derive(Debug)]
struct Counter {
    attempts: AtomicU32,
    limit: u32,
}

#[async_trait]
impl Connector for Counter {
    type Connection = Box<()>;

    fn timeout(&self) -> Duration {
        Duration::from_secs(2)
    }

    async fn connect(&self) -> Result<Box<()>> {
        let has_room = self.attempts.fetch_add(1, SeqCst) < self.limit;
        has_room.then(Box::default).ok_or_else(|| Error::new(ErrorKind::Unavailable, "too many connections"))
    }

    async fn test(&self, _connection: &mut Box<()>) -> bool {
        std::future::pending().await
    }
}

/// Lets each task send requests that take a millisecond, and returns the number of attempts to connect.
async fn attempts(tasks: u32, requests: u32, limit: u32) -> u32 {
    let pool = Pool::new(Arc::new(Counter { attempts: AtomicU32::new(0), limit }), 10);
    let work = |pool: Arc<Pool<Counter>>| async move {
        for _ in 0..requests {
            let connection = pool.checkout().await.unwrap();
            sleep(Duration::from_millis(1)).await;
            connection.put_back();
        }
    };
    (0..tasks).map(|_| work(pool.clone())).collect::<JoinSet<_>>().join_all().await;
    pool.connector.attempts.load(SeqCst)
}

#[tokio::test(start_paused = true)]
async fn a_short_burst_shares_one_connection() {
    assert_eq!(attempts(40, 1, 100).await, 1);
}

#[tokio::test(start_paused = true)]
async fn steady_load_gets_a_connection_for_each_task_up_to_the_limit() {
    assert_eq!(attempts(2, 1000, 100).await, 2);
    assert_eq!(attempts(20, 1000, 100).await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_full_server_fails_no_request_and_is_asked_less_and_less_often() {
    // The work takes ten seconds, and the pool tries to grow after 0, 1, 3 and 7 of them.
    assert_eq!(attempts(5, 2000, 1).await, 1 + 4);
}

const ROUND_TRIP: Duration = Duration::from_millis(150);

/// A distant server that refuses all logins until `opens_at`.
#[derive(Debug)]
struct Refusing {
    opens_at: Instant,
    rejects_password: bool,
    refused: AtomicU32,
    accepted: AtomicU32,
}

#[async_trait]
impl Connector for Refusing {
    type Connection = Box<()>;

    fn timeout(&self) -> Duration {
        Duration::from_secs(2)
    }

    async fn connect(&self) -> Result<Box<()>> {
        sleep(2 * ROUND_TRIP).await;
        let is_open = Instant::now() >= self.opens_at;
        if is_open { &self.accepted } else { &self.refused }.fetch_add(1, SeqCst);
        is_open.then(Box::default).ok_or_else(|| Error::new(ErrorKind::Denied, "refused"))
    }

    async fn test(&self, _connection: &mut Box<()>) -> bool {
        true
    }

    async fn is_refused(&self) -> bool {
        self.rejects_password && self.refused.load(SeqCst) > 0
    }
}

/// Keeps eight tasks busy on one open connection, while the server refuses logins for an hour. No request may fail.
/// Returns the logins that were refused after the first second, and those that were accepted within ten seconds.
async fn logins_around_an_hour_of_refusals(rejects_password: bool) -> (u32, u32) {
    let opens_at = Instant::now() + Duration::from_hours(1);
    let server = Arc::new(Refusing { opens_at, rejects_password, refused: 0.into(), accepted: 0.into() });
    let pool = Pool::new(server.clone(), 10);
    pool.put_back(Box::default());
    let work = |pool: Arc<Pool<Refusing>>| async move {
        while Instant::now() < opens_at + Duration::from_secs(10) {
            let connection = pool.checkout().await.unwrap();
            sleep(ROUND_TRIP).await;
            connection.put_back();
        }
    };
    let tasks: JoinSet<_> = (0..8).map(|_| work(pool.clone())).collect();
    sleep(Duration::from_secs(1)).await;
    let first = server.refused.load(SeqCst);
    tasks.join_all().await;
    (server.refused.load(SeqCst) - first, server.accepted.load(SeqCst))
}

#[tokio::test(start_paused = true)]
async fn a_rejected_password_is_never_tried_again_for_an_optional_connection() {
    assert_eq!(logins_around_an_hour_of_refusals(true).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn after_other_refusals_a_busy_pool_tries_every_eight_seconds_and_grows_again() {
    let (refused, accepted) = logins_around_an_hour_of_refusals(false).await;
    assert!((440..=455).contains(&refused) && accepted >= 7, "{refused} refused, {accepted} accepted");
}

#[tokio::test(start_paused = true)]
async fn a_request_reports_its_refused_login_without_waiting_for_the_logins_of_others() {
    let opens_at = Instant::now() + Duration::from_hours(1);
    let server = Refusing { opens_at, rejects_password: false, refused: 0.into(), accepted: 0.into() };
    let (pool, began) = (Pool::new(Arc::new(server), 32), Instant::now());
    let request = |pool: Arc<Pool<Refusing>>| async move { pool.checkout().await.map(drop) };
    let mut requests: JoinSet<_> = (0..32).map(|_| request(pool.clone())).collect();
    assert_eq!(requests.join_next().await.unwrap().unwrap().unwrap_err().kind(), ErrorKind::Denied);
    assert!(began.elapsed() < Duration::from_secs(1), "{:?} of paused time", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn dead_idle_connections_are_replaced_within_a_short_request_timeout() {
    let pool = Pool::new(Arc::new(Counter { attempts: AtomicU32::new(0), limit: 1 }), 10);
    let dead = || Idle { connection: Box::default(), since: Moment::now() - TEST_AFTER_IDLE };
    pool.state.lock().idle.extend([dead(), dead()]);
    timeout(Duration::from_millis(250), pool.ready()).await.unwrap().unwrap();
    assert_eq!(pool.connector.attempts.load(SeqCst), 1);
}

#[tokio::test]
async fn a_few_connections_stay_for_the_next_burst() {
    for (idle_seconds, expected) in [(4, 6), (7, 1)] {
        let pool = Pool::new(Arc::new(Counter { attempts: AtomicU32::new(0), limit: 0 }), 10);
        let since = Moment::now() - Duration::from_secs(idle_seconds);
        pool.state.lock().idle.extend((0..10).map(|_| Idle { connection: Box::default(), since }));
        pool.maintain_idle_connections();
        assert_eq!(pool.state.lock().idle.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_background_pool_closes_its_surplus_when_the_other_pool_resumes() {
    let (shared, server) = (Shared::default(), Arc::new(Counter { attempts: AtomicU32::new(0), limit: 1 }));
    let [application, background] = [(); 2].map(|()| Pool::sharing(shared.clone(), server.clone(), 10));
    application.suspend_until_busy().await;
    (0..5).for_each(|_| background.put_back(Box::default()));
    let in_flight = background.checkout().await.unwrap();
    let began = Instant::now();
    while application.is_suspended() {
        assert!(began.elapsed() < Duration::from_mins(1), "the application's pool did not resume");
        assert_eq!(background.state.lock().idle.len(), 4);
        application.granted(Duration::from_mins(1));
        sleep(ROUND_TRIP).await;
    }
    in_flight.put_back();
    sleep(ROUND_TRIP).await;
    assert_eq!(background.state.lock().idle.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn cleanups_take_turns_and_pause_after_a_timeout() {
    let pool = Pool::new(Arc::new(Counter { attempts: AtomicU32::new(0), limit: 10 }), 10);
    let (rows, starts) = (crate::UnusedRows::default(), Arc::<Mutex<Vec<_>>>::default());
    let began = Instant::now();
    for seconds in [1, 100, 1, 1] {
        for starts in std::iter::repeat_n(starts.clone(), 300) {
            rows.row_added(&pool, async move |connection| {
                starts.lock().push(began.elapsed().as_secs());
                sleep(Duration::from_secs(seconds)).await;
                connection.put_back();
            });
        }
        sleep(Duration::from_secs(40)).await;
    }
    assert_eq!(*starts.lock(), [0, 1, 2, 40, 120, 121, 122]);
}
