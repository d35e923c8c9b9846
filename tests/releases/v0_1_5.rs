//! A program for the release 0.1.5. Never edit it: it stands for the programs that we cannot edit.
//!
//! It uses what that release has added.

use std::{rc::Rc, time::Duration};

use polylock::{
    Error, ErrorKind, FencingToken, Name, Result, blocking,
    recipes::{GuardSet, LockSet, Once, Slot},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// No lease ends and no request times out, however slow the machine is.
const URL: &str = "memory:?ttl=1h&request_timeout=1h";

#[tokio::test]
async fn a_set_has_a_single_try_and_runs_work_that_is_not_send() -> Result<()> {
    let locks = polylock::connect(URL).await?;
    let set: LockSet = locks.lock_all(["a", "b"])?.with_ttl(DAY / 12)?;
    let guards: GuardSet = set.try_acquire().await?.unwrap();
    assert!(set.try_acquire().await?.is_none());
    let local = Rc::new(7);
    assert_eq!(guards.run(async move { *local }).await?, 7);
    guards.release().await
}

#[test]
fn a_blocking_set_has_a_single_try() -> Result<()> {
    let set: blocking::LockSet = blocking::connect(URL)?.lock_all(["a", "b"])?.with_ttl(DAY / 12)?;
    let guards: blocking::GuardSet = set.try_acquire()?.unwrap();
    assert!(set.try_acquire()?.is_none());
    guards.release()
}

#[test]
fn names_and_tokens_are_parsed() -> Result<()> {
    assert_eq!("orders/42".parse::<Name>()?.as_str(), "orders/42");
    let token: Result<FencingToken, std::num::ParseIntError> = "42".parse();
    assert_eq!(token.map(FencingToken::value), Ok(42));
    let error: Error = "".parse::<Name>().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    Ok(())
}

#[tokio::test]
async fn an_unlisted_job_runs_once() -> Result<()> {
    let locks = polylock::connect(URL).await?;
    let (lock, slot) = (locks.lock("orders/42")?, Slot::key("charge")?.unlisted());
    let Once::Due(job) = lock.once(&slot).await? else { panic!("the job is not due") };
    job.complete().await?;
    assert!(matches!(lock.once(&slot).await?, Once::Done(_)));
    assert!(locks.jobs().await?.is_empty());
    Ok(())
}

#[cfg(all(feature = "mysql", feature = "postgres", feature = "redis"))]
#[test]
fn the_setter_of_keep_unused_matches_the_url_option() -> Result<()> {
    use polylock::backend::{Url, mysql::MysqlOptions, postgres::PostgresOptions, redis::RedisOptions};

    fn check<T: std::fmt::Debug>(
        url: &str,
        parse: fn(Url) -> Result<T>,
        set: fn(T, Duration) -> T,
    ) -> Result<()> {
        let expected = parse(Url::parse(&format!("{url}?keep_unused=1d"))?)?;
        assert_eq!(format!("{:?}", set(parse(Url::parse(url)?)?, DAY)), format!("{expected:?}"));
        Ok(())
    }
    check("redis://cache", RedisOptions::from_url, RedisOptions::keep_unused)?;
    check("mysql://me@db/app", MysqlOptions::from_url, MysqlOptions::keep_unused)?;
    check("postgres://me@db/app", PostgresOptions::from_url, PostgresOptions::keep_unused)
}

/// Calling the method needs a server and etcd's own client, so this only checks its signature.
#[cfg(feature = "etcd")]
const _: fn(&polylock::Guard, &polylock::backend::etcd::EtcdOptions) = |guard, options| {
    use polylock::backend::etcd::Fence;

    let _never_polled = async {
        let client = std::future::pending().await;
        let conditions: Result<Vec<_>> = guard.fence(&client, options).await;
        conditions
    };
};
