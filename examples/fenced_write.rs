//! Shows how a database uses fencing tokens to reject writes from a process that has lost its lock.
//!
//! ```text
//! cargo run --example fenced_write
//! cargo run --example fenced_write --features redis -- redis://127.0.0.1
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{
    error::Error,
    sync::{Mutex, MutexGuard},
};

use polylock::FencingToken;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| {
        eprintln!("No URL was given, so the locks exclude only tasks of this process.");
        "memory:".into()
    });
    let lock = polylock::connect(&url).await?.lock("accounts/7")?;
    let account = Account(Mutex::new(Row { fence: 0, balance: 100 }));

    // The first holder reads, but its write is delayed until the lock has passed on.
    let first = lock.acquire().await?;
    let late = first.fencing_token();
    let late_balance = account.read(late)? + 10;
    first.release().await?;

    let second = lock.acquire().await?;
    let token = second.fencing_token();
    let balance = account.read(token)? + 10;

    // The lock cannot stop the delayed write, but the database can, because the read has raised the fence.
    assert!(account.write(late, late_balance).is_err());
    println!("token {late} came too late and was refused");
    account.write(token, balance)?;
    println!("token {token} wrote {balance}");

    second.release().await?;
    Ok(())
}

/// One row of a database. `docs/fencing.md` shows the same in SQL.
struct Account(Mutex<Row>);

struct Row {
    /// The largest token that has read or written the row.
    fence: u64,
    balance: i64,
}

impl Account {
    /// Reading raises the fence too. Otherwise, a late write could slip in between a holder's read and its write.
    fn read(&self, token: FencingToken) -> Result<i64, &'static str> {
        Ok(self.raise_fence(token)?.balance)
    }

    fn write(&self, token: FencingToken, balance: i64) -> Result<(), &'static str> {
        self.raise_fence(token)?.balance = balance;
        Ok(())
    }

    fn raise_fence(&self, token: FencingToken) -> Result<MutexGuard<'_, Row>, &'static str> {
        let mut row = self.0.lock().expect("no holder panics");
        // The same token is allowed, because one holder may use the row more than once.
        if row.fence > token.value() {
            return Err("a later holder has used this account");
        }
        row.fence = token.value();
        Ok(row)
    }
}
