//! A program that ends leaves no lock behind, although it never calls `close`.

use std::{env, error::Error, future::pending, process::Command, sync::OnceLock, time::Duration};

use lock_conformance::{Distance, Server, servers::Redis};
use polylock::{
    Locks,
    blocking::{self, GuardExt},
    recipes::Election,
};
use tokio::{runtime::Builder, sync::oneshot};

type Outcome = Result<(), Box<dyn Error>>;

/// The name of a program, and its `main` function, which takes the server's URL.
type Program = (&'static str, fn(&str) -> Outcome);

const PROGRAMS: [Program; 7] = [
    ("blocking", |url| {
        let _guard = blocking::connect(url)?.lock("job")?.acquire()?;
        Ok(())
    }),
    ("blocking-static", |url| {
        static LOCKS: OnceLock<blocking::Locks> = OnceLock::new();
        let locks = blocking::connect(url)?;
        let _guard = LOCKS.get_or_init(|| locks).lock("job")?.acquire()?;
        Ok(())
    }),
    ("max-hold", |url| {
        let locks = Box::leak(Box::new(blocking::connect(url)?.with_max_hold(Duration::from_secs(1))?));
        let guard = locks.lock("job")?.acquire()?;
        guard.blocking_ended()?;
        assert_eq!(guard.release().unwrap_err().loss(), Some(polylock::Loss::MaxHold));
        Ok(())
    }),
    ("guard", |url| Builder::new_multi_thread().enable_all().build()?.block_on(hold(url))),
    ("attribute", |url| {
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            job(&polylock::connect(url).await?).await?;
            std::process::exit(0)
        })
    }),
    ("leader", |url| Builder::new_multi_thread().enable_all().build()?.block_on(lead(url))),
    ("leader-one-thread", |url| Builder::new_current_thread().enable_all().build()?.block_on(lead(url))),
];

async fn hold(url: &str) -> Outcome {
    let _guard = polylock::connect(url).await?.lock("job")?.acquire().await?;
    Ok(())
}

#[polylock::locked("job")]
async fn job(locks: &Locks) -> Outcome {
    Ok(())
}

/// Spawns a task that wins an election, and returns while that task is still the leader.
async fn lead(url: &str) -> Outcome {
    let (election, (elected, leads)) =
        (Election::new(polylock::connect(url).await?.lock("job")?), oneshot::channel());
    tokio::spawn(async move {
        let _leadership = election.campaign("a:1").await.unwrap();
        elected.send(()).unwrap();
        pending::<()>().await;
    });
    Ok(leads.await?)
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_program_that_ends_leaves_no_lock() {
    if let (Ok(url), Ok(name)) = (env::var("POLYLOCK_TEST_URL"), env::var("POLYLOCK_TEST_PROGRAM")) {
        let (_, program) = PROGRAMS.iter().find(|(program, _)| *program == name).unwrap();
        program(&url).unwrap();
        // Exit immediately, as after `main`, so that the test harness gives the releases no extra time.
        std::process::exit(0);
    }
    let server = Redis::start(&[]).unwrap();
    // Add latency, so that a release arrives before the exit only if the program waits for it.
    let distance = Distance::to(server.address(), Duration::from_millis(20)).unwrap();
    let mut left = Vec::new();
    for (name, _) in PROGRAMS {
        let url = |link| format!("{}?ttl=1h&prefix={name}", server.url(link));
        let output = Command::new(env::current_exe().unwrap())
            .args(["--include-ignored", "--exact", "exit::a_program_that_ends_leaves_no_lock", "--nocapture"])
            .env("POLYLOCK_TEST_URL", url(Some(distance.address())))
            .env("POLYLOCK_TEST_PROGRAM", name)
            .output()
            .unwrap();
        let has_run = !String::from_utf8_lossy(&output.stdout).contains("test result");
        assert!(output.status.success() && has_run, "{name}: {output:?}");
        if blocking::connect(&url(None)).unwrap().lock("job").unwrap().try_acquire().is_err() {
            left.push(name);
        }
    }
    assert!(left.is_empty(), "these left their lock: {left:?}");
}

#[tokio::test]
async fn a_blocking_guard_may_be_dropped_in_async_code() {
    let url = "memory:a_blocking_guard_may_be_dropped_in_async_code";
    let lock = polylock::connect(url).await.unwrap().lock("job").unwrap();
    let acquire = move || blocking::connect(url)?.lock("job")?.acquire();
    drop(std::thread::spawn(acquire).join().unwrap().unwrap());
    assert!(lock.status().await.unwrap().holders.is_empty());
}
