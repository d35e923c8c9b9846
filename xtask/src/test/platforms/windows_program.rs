//! The program that runs under Wine. It tests locks and a schedule on the Redis server that its first argument names.

use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use polylock::{ErrorKind, Options, recipes::Schedule};
use tokio::time::sleep;

#[tokio::main(flavor = "current_thread")]
async fn main() -> polylock::Result<()> {
    let (url, ttl) = (std::env::args().nth(1).expect("a URL"), Duration::from_secs(3));
    let connect = || polylock::connect_with(&url, Options::default().with_ttl(ttl));
    let (ours, theirs) = (connect().await?.lock("a")?, connect().await?.lock("a")?);

    let guard = ours.acquire().await?;
    let token = guard.fencing_token();
    sleep(2 * ttl).await;
    assert!(guard.is_held() && theirs.try_acquire().await.unwrap_err().is_busy(), "the lock is renewed");
    let (next, _) = tokio::try_join!(theirs.acquire(), guard.release())?;
    assert!(next.fencing_token() > token);
    next.release().await?;

    let at_nine = Schedule::cron("0 9 * * *")?.in_time_zone("Asia/Kolkata")?;
    let first = at_nine.times_after(SystemTime::UNIX_EPOCH).next();
    assert_eq!(first, Some(SystemTime::UNIX_EPOCH + Duration::from_mins(3 * 60 + 30)));
    let (each_second, runs) = (Schedule::cron("* * * * * *")?, AtomicU32::new(0));
    let enough = async {
        while runs.load(Relaxed) < 3 {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let work = |_attempt| {
        runs.fetch_add(1, Relaxed);
        async { Ok::<_, polylock::Error>(()) }
    };
    tokio::time::timeout(20 * ttl, ours.repeat(&each_second, enough, work)).await.expect("three runs")?;

    for missing in ["file:///locks", "redis+unix:///redis.sock"] {
        let error = polylock::connect(missing).await.expect_err("Windows lacks it");
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        println!("{missing}: {error}");
    }
    Ok(())
}
