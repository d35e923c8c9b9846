//! The manual's table of limits agrees with the code.

use std::time::Duration;

use polylock::{ErrorKind, Name, Options, recipes::Slot};
use tokio::{task::JoinSet, time::sleep};

/// Returns the numbers in the table's row for this item.
fn numbers<const N: usize>(item: &str) -> [usize; N] {
    let (_, table) = include_str!("../../docs/concepts.md").split_once("## Limits").unwrap();
    let row = table.lines().find(|row| row.starts_with(&format!("| {item}"))).unwrap().replace(',', "");
    Vec::from_iter(row.split(' ').filter_map(|word| word.parse().ok())).try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_limit_is_the_last_value_that_is_accepted() {
    let locks = polylock::connect("memory:").await.unwrap();
    let is_largest = |limit: usize, accepts: &dyn Fn(usize) -> bool| accepts(limit) && !accepts(limit + 1);

    let ([shortest, longest], is_name) =
        (numbers("Lock name"), |length| Name::new("x".repeat(length)).is_ok());
    assert!(is_name(shortest) && !is_name(shortest - 1) && is_largest(longest, &is_name));

    let is_ttl = |millis| locks.lock("a").unwrap().with_ttl(Duration::from_millis(millis as u64)).is_ok();
    let [millis, hours] = numbers("`ttl`");
    assert!(is_ttl(millis) && !is_ttl(millis - 1) && is_largest(hours * 3_600_000, &is_ttl));

    let ([key], [permits], [record]) = (numbers("Job key"), numbers("Permits"), numbers("Record"));
    assert!(is_largest(key, &|length| Slot::key("x".repeat(length)).is_ok()));
    assert!(is_largest(permits, &|permits| locks.semaphore("a", permits as u32).is_ok()));
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    assert!(guard.write_record(vec![0; record]).await.is_ok());
    assert!(guard.write_record(vec![0; record + 1]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn waiters_are_limited_as_the_table_says() {
    let [for_one_name, factor] = numbers("Waiting tasks");
    assert_eq!(Options::default().max_waiters, for_one_name);

    let (locks, mut waiters) = (polylock::connect("memory:?max_waiters=1").await.unwrap(), JoinSet::new());
    for number in 0..factor {
        let lock = locks.lock(number.to_string()).unwrap();
        waiters.spawn(async move { (lock.acquire().await, lock.acquire().await) });
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(locks.statistics().waiting, factor);
    let error = locks.lock("one more").unwrap().acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooManyWaiters);
}
