//! What an ordinary application and its tests do with the library.

use std::time::Duration;

use polylock::{Ended, Loss, Result, backend::memory::Memory};
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn memory_follows_paused_time() -> Result<()> {
    let guard = polylock::connect("memory:paused").await?.lock("a")?.acquire().await?;
    let (other, began) = (polylock::connect("memory:paused").await?.lock("a")?, Instant::now());
    sleep(MINUTE).await;
    assert!(other.acquire_within(MINUTE).await.unwrap_err().is_busy());
    assert_eq!(began.elapsed().as_secs(), 120);
    assert!(Memory::named("paused").revoke(guard.name()));
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Revoked));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_loss_converts_into_an_error_that_wraps_ours() {
    struct AppError(polylock::Error);

    impl From<polylock::Error> for AppError {
        fn from(error: polylock::Error) -> Self {
            Self(error)
        }
    }

    async fn charge() -> Result<(), AppError> {
        let guard = polylock::connect_lazy("memory:?max_hold=1m")?.lock("a")?.acquire().await?;
        guard.run(sleep(2 * MINUTE)).await.map_err(polylock::Error::from)?;
        Ok(())
    }

    assert_eq!(charge().await.unwrap_err().0.kind(), polylock::ErrorKind::Lost);
}
