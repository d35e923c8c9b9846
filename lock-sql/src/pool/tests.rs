//! Tests when a pool grows. The rules depend on milliseconds, so these tests use paused time instead of a server.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use async_trait::async_trait;
use lock_core::{ErrorKind, Result};
use tokio::{task::JoinSet, time::sleep};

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
async fn a_full_server_fails_no_request_and_is_asked_once_a_second() {
    assert_eq!(attempts(5, 500, 1).await, 1 + 3);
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
async fn cleanups_take_turns_and_pause_after_a_timeout() {
    let pool = Pool::new(Arc::new(Counter { attempts: AtomicU32::new(0), limit: 10 }), 10);
    let (rows, starts) = (crate::UnusedRows::default(), Arc::<Mutex<Vec<_>>>::default());
    let began = tokio::time::Instant::now();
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
