//! A program for the release 0.1.6. Never edit it: it stands for the programs that we cannot edit.
//!
//! It uses what that release has added.

use std::{error::Error, rc::Rc, time::Duration};

use polylock::{Guard, Result};

const HOUR: Duration = Duration::from_secs(3600);

/// No lease ends and no request times out, however slow the machine is.
const URL: &str = "memory:?ttl=1h&request_timeout=1h";

#[tokio::test]
async fn run_within_returns_the_result_of_work_that_is_not_send() -> Result<()> {
    let (lock, local) = (polylock::connect(URL).await?.lock("orders/42")?, Rc::new(7));
    let result: Result<_> =
        lock.run_within(HOUR, async move |guard: &Guard| Ok((guard.is_held(), *local))).await;
    assert_eq!(result?, (true, 7));
    let failed = lock.run_within::<(), Box<dyn Error>>(HOUR, async |_| Err("declined".into())).await;
    assert_eq!(failed.unwrap_err().to_string(), "declined");
    assert!(lock.try_acquire().await?.is_some());
    Ok(())
}

#[tokio::test]
async fn run_within_can_be_spawned_and_fails_if_the_lock_stays_busy() -> Result<()> {
    let lock = polylock::connect(URL).await?.lock("orders/42")?;
    let _holder = lock.acquire().await?;
    let task = tokio::spawn(async move { lock.run_within(Duration::from_millis(1), async |_| Ok(())).await });
    let result: Result<()> = task.await.unwrap();
    assert_eq!(result.unwrap_err().kind(), polylock::Error::busy().kind());
    Ok(())
}
