//! A job that finishes its current step when the lock is lost, before another process can get the lock.
//!
//! Here `max_hold` makes the lock expire. A failed network or a stopped process has the same effect.
//!
//! ```text
//! cargo run --example lost_lock
//! cargo run --example lost_lock --features redis -- 'redis://127.0.0.1?max_hold=300ms'
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{error::Error, time::Duration};

use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| {
        eprintln!("No URL was given, so the locks exclude only tasks of this process.");
        "memory:?max_hold=300ms".into()
    });
    let locks = polylock::connect(&url).await?;
    let guard = locks.lock("import")?.acquire().await?;

    let mut imported = 0;
    let ended = loop {
        tokio::select! {
            // Nobody else gets the lock before the grace is over. Use this time to clean up.
            ended = guard.ended() => break ended,
            () = sleep(Duration::from_millis(20)) => {}
        }
        // Start a step only if enough of the lease is left to finish it.
        if guard.ensure(Duration::from_millis(10)).is_ok() {
            imported += 1;
        }
    };
    println!("stopped after {imported} rows: {ended}");
    assert!(!guard.is_held());

    // The work has stopped, so drop the guard: others need not wait for the end of the lease.
    let lost = guard.fencing_token();
    drop(guard);

    // A lost lock never comes back. Acquire it again, with a larger token.
    let again = locks.lock("import")?.acquire().await?;
    assert!(again.fencing_token() > lost);
    again.release().await?;
    Ok(())
}
