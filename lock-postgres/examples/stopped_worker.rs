//! A worker is paused for longer than its lease, and resumes after another worker has taken the lock. Fencing rejects
//! its stale write.
//!
//! ```text
//! cargo run -p lock-postgres --example stopped_worker -- postgres://me@127.0.0.1/test
//! ```

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::{
    env,
    error::Error,
    process::{Command, Stdio},
    time::Duration,
};

use lock_core::{Guard, Locks, Options};
use lock_postgres::{Fence, PostgresBackend};
use sqlx::PgPool;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Result {
    let mut arguments = env::args().skip(1);
    let url = arguments.next().ok_or("which database? postgres://user@host/database")?;
    let pool = PgPool::connect(&url).await?;
    if arguments.next().is_some() {
        let guard = acquire(&pool).await?;
        println!("the first worker has the lock");
        std::io::stdin().read_line(&mut String::new())?;
        return write(&pool, &guard, "the first worker").await;
    }
    sqlx::raw_sql("DROP TABLE IF EXISTS report; CREATE TABLE report AS SELECT 'nobody' AS author")
        .execute(&pool)
        .await?;

    // The first worker runs in a separate process. It prints a line once it holds the lock, and then waits for a line
    // on its standard input.
    let mut first = tokio::process::Command::new(env::current_exe()?);
    let mut first = first.args([&url, "worker"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(first.stdout.take().ok_or("no output")?).lines();
    println!("{}", lines.next_line().await?.unwrap_or_default());
    let pid = first.id().ok_or("the first worker has ended")?.to_string();
    Command::new("kill").args(["-STOP", &pid]).status()?;
    println!("the first worker is stopped");

    let guard = acquire(&pool).await?;
    println!("the second worker has the lock");
    write(&pool, &guard, "the second worker").await?;

    Command::new("kill").args(["-CONT", &pid]).status()?;
    first.stdin.take().ok_or("no input")?.write_all(b"go on\n").await?;
    while let Some(line) = lines.next_line().await? {
        println!("{line}");
    }
    let author: String = sqlx::query_scalar("SELECT author FROM report").fetch_one(&pool).await?;
    println!("the report is by {author}");
    assert_eq!(author, "the second worker");
    Ok(())
}

async fn acquire(pool: &PgPool) -> Result<Guard> {
    let options = Options::default().with_ttl(Duration::from_secs(1));
    let locks = Locks::with_options(PostgresBackend::from_pool(pool.clone()).await?, options)?;
    Ok(locks.lock("report")?.acquire().await?)
}

async fn write(pool: &PgPool, guard: &Guard, name: &str) -> Result {
    let mut transaction = pool.begin().await?;
    if let Err(error) = guard.fence(&mut transaction).await {
        println!("{name} does not write: {error}");
        return Ok(());
    }
    sqlx::query("UPDATE report SET author = $1").bind(name).execute(&mut *transaction).await?;
    transaction.commit().await?;
    println!("{name} has written");
    Ok(())
}
