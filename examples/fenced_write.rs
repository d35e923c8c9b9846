//! Shows how a database uses fencing tokens to reject writes from a process that has lost its lock.
//!
//! ```text
//! cargo run --example fenced_write
//! cargo run --example fenced_write --features redis -- redis://127.0.0.1
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{error::Error, sync::Mutex};

use polylock::FencingToken;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| {
        eprintln!("No URL was given, so the locks exclude only tasks of this process.");
        "memory:".into()
    });
    let lock = polylock::connect(&url).await?.lock("orders/42")?;
    let database = Database::default();

    let first = lock.acquire().await?;
    let late = first.fencing_token();
    first.release().await?;

    let second = lock.acquire().await?;
    assert!(database.write(second.fencing_token(), "charged"));
    println!("token {} wrote {:?}", second.fencing_token(), database.read());

    // A write that the first holder sent earlier arrives only now. The lock cannot stop it, but the database can.
    assert!(!database.write(late, "cancelled"));
    assert_eq!(database.read(), "charged");
    println!("token {late} came too late and was refused");

    second.release().await?;
    Ok(())
}

/// One row of a database, and the largest token it has seen.
///
/// In SQL this is one more column, and one more condition in the statement that writes:
///
/// ```sql
/// ALTER TABLE orders ADD COLUMN fence BIGINT NOT NULL DEFAULT 0;
/// UPDATE orders SET state = :state, fence = :token WHERE id = 42 AND fence <= :token;
/// -- no row changed: a process with a larger token has written: stop
/// ```
#[derive(Default)]
struct Database(Mutex<(u64, String)>);

impl Database {
    /// Returns `false` if the write was refused.
    fn write(&self, token: FencingToken, state: &str) -> bool {
        let mut row = self.0.lock().expect("no writer panics");
        // The same token is allowed, because one holder may write more than once.
        if row.0 > token.value() {
            return false;
        }
        *row = (token.value(), state.into());
        true
    }

    fn read(&self) -> String {
        self.0.lock().expect("no writer panics").1.clone()
    }
}
