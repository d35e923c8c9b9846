//! The attribute `#[polylock::locked]`.
#![deny(unused_variables, reason = "the attribute must cause no warnings in an application")]

use std::time::Duration;

use lock_conformance::{Server, ServerAction, servers::Redis};
use polylock::{ErrorKind, Locks, Result, recipes::LockScope};

#[polylock::locked("orders/{id}", ttl = "10s", guard = order)]
async fn charge(locks: &Locks, id: u64, amounts: Vec<u64>) -> Result<(u64, u64)> {
    assert_eq!(order.name().as_str(), format!("orders/{id}"));
    assert!(order.ttl() < Duration::from_secs(10));
    assert!(locks.lock(order.name())?.try_acquire().await.unwrap_err().is_busy());
    if amounts.is_empty() {
        return Ok((0, 0));
    }
    Ok((amounts.into_iter().sum(), order.fencing_token().value()))
}

/// The variables that the attribute generates must not shadow parameters with the same names.
#[polylock::locked("a")]
async fn own_names(locks: &Locks, lock: &str, guard: u8, held: u8, output: u8, work: u8) -> Result<String> {
    Ok(format!("{lock} {guard} {held} {output} {work}"))
}

struct Shop {
    locks: Locks,
}

impl Shop {
    /// The attribute must also work with an application's own error type.
    #[polylock::locked("stock", wait = "20ms", locks = self.locks)]
    async fn count(&mut self) -> std::result::Result<u32, Box<dyn std::error::Error + Send + Sync>> {
        Ok("7".parse()?)
    }

    #[polylock::locked("stock", locks = self.locks)]
    async fn wait_for_ever(&self) -> Result<()> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn a_function_runs_under_its_lock() {
    let locks = polylock::connect("memory:").await.unwrap();
    let (sum, token) = charge(&locks, 42, vec![1, 2]).await.unwrap();
    assert_eq!((sum, charge(&locks, 42, vec![]).await.unwrap()), (3, (0, 0)));
    assert!(charge(&locks, 42, vec![1]).await.unwrap().1 > token);
    assert_eq!(own_names(&locks, "lock", 1, 2, 3, 4).await.unwrap(), "lock 1 2 3 4");
}

#[tokio::test]
async fn a_busy_or_lost_lock_is_the_functions_error() {
    let shop = Shop { locks: polylock::connect("memory:?max_hold=100ms").await.unwrap() };
    assert_eq!(shop.wait_for_ever().await.unwrap_err().kind(), ErrorKind::Lost);
    let mut shop = Shop { locks: polylock::connect("memory:").await.unwrap() };
    assert_eq!(shop.count().await.unwrap(), 7);
    let guard = shop.locks.lock("stock").unwrap().acquire().await.unwrap();
    let error = shop.count().await.unwrap_err();
    assert!(error.to_string().contains("the lock is busy"), "{error}");
    assert_eq!(error.downcast_ref::<polylock::Error>().unwrap().lock_name(), Some("stock"));
    drop(guard);
}

#[polylock::locked("stock", wait = "1ms")]
async fn without_waiting(locks: &Locks) -> Result<()> {
    Ok(())
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn is_busy_distinguishes_a_busy_lock_from_a_silent_server() {
    let locks = polylock::connect("memory:?request_timeout=1m").await.unwrap();
    let _guard = locks.lock("stock").unwrap().acquire().await.unwrap();
    let error = without_waiting(&locks).await.unwrap_err();
    assert_eq!((error.kind(), error.is_busy()), (ErrorKind::Timeout, true));

    let server = Redis::start(&[]).unwrap();
    let url = format!("{}?request_timeout=100ms&connect_timeout=30s", server.url(None));
    let locks = polylock::connect(&url).await.unwrap();
    server.act(ServerAction::Stop).unwrap();
    let error = without_waiting(&locks).await.unwrap_err();
    server.act(ServerAction::Continue).unwrap();
    assert_eq!((error.kind(), error.is_busy()), (ErrorKind::Timeout, false));
}

#[polylock::locked("number")]
async fn parse(locks: &Locks, text: &str) -> std::result::Result<u32, Box<dyn std::error::Error>> {
    Ok(text.parse()?)
}

#[polylock::locked("number")]
async fn make<T: Default>(locks: &Locks) -> Result<T> {
    Ok(T::default())
}

#[polylock::locked("number")]
async fn fail(locks: &Locks) -> Result<()> {
    locks.lock("").map(drop)
}

#[tokio::test]
async fn the_lock_is_free_when_the_function_has_returned() {
    let locks = polylock::connect("memory:").await.unwrap();
    let is_free = async || locks.lock("number").unwrap().status().await.unwrap().holders.is_empty();
    for _ in 0..20 {
        assert_eq!(parse(&locks, "7").await.unwrap(), 7);
        assert!(is_free().await);
        assert!(fail(&locks).await.is_err());
        assert!(is_free().await);
    }
}

#[tokio::test]
async fn a_function_whose_result_is_not_send_can_be_spawned() {
    let locks = polylock::connect("memory:").await.unwrap();
    let task = tokio::spawn(async move {
        assert!(parse(&locks, "seven").await.is_err());
        assert_eq!(*make::<std::rc::Rc<u8>>(&locks).await.unwrap(), 0);
    });
    task.await.unwrap();
}

#[async_trait::async_trait]
trait Checkout: Sync {
    fn locks(&self) -> &Locks;

    async fn pay(&mut self, id: String, amount: &str) -> Result<u64, Box<dyn std::error::Error>>;

    #[polylock::locked("orders/{id}", wait = "1ms", locks = self.locks())]
    async fn cancel(&self, id: u64) -> Result<&str> {
        Ok("cancelled")
    }
}

#[async_trait::async_trait]
impl Checkout for Shop {
    fn locks(&self) -> &Locks {
        &self.locks
    }

    #[polylock::locked("orders/{id}", locks = self.locks, guard = order)]
    async fn pay(&mut self, id: String, amount: &str) -> Result<u64, Box<dyn std::error::Error>> {
        assert_eq!(order.name().as_str(), format!("orders/{id}"));
        assert_eq!(self.cancel(42).await.unwrap_err().kind(), ErrorKind::Deadlock);
        Ok(amount.parse()?)
    }
}

#[tokio::test]
async fn a_method_of_an_async_trait_runs_under_its_lock() {
    let shop: &mut dyn Checkout = &mut Shop { locks: polylock::connect("memory:").await.unwrap() };
    assert_eq!(shop.pay("42".into(), "7").await.unwrap(), 7);
    assert_eq!(shop.cancel(42).await.unwrap(), "cancelled");
    assert!(shop.pay("42".into(), "seven").await.is_err());
}

#[polylock::locked("buffer")]
async fn with_buffer<const SIZE: usize>(locks: &Locks) -> Result<()> {
    let buffer = [0_u8; SIZE];
    tokio::task::yield_now().await;
    std::hint::black_box(&buffer);
    Ok(())
}

#[tokio::test]
async fn the_attribute_adds_a_constant_to_the_size_of_the_future() {
    let locks = polylock::connect("memory:").await.unwrap();
    assert!(size_of_val(&with_buffer::<100_000>(&locks)) <= size_of_val(&with_buffer::<0>(&locks)) + 100_000);
}

#[tokio::test(start_paused = true)]
async fn a_function_that_calls_another_with_the_same_lock_fails() {
    #[polylock::locked("number")]
    async fn outer(locks: &Locks) -> Result<()> {
        make(locks).await
    }

    let locks = polylock::connect("memory:").await.unwrap();
    assert_eq!(outer(&locks).await.unwrap_err().kind(), ErrorKind::Deadlock);
}

#[tokio::test(start_paused = true)]
async fn functions_in_a_scope_call_each_other_and_take_their_options_from_expressions() {
    struct Order {
        item: u64,
        patience: std::sync::Mutex<Duration>,
    }

    #[polylock::locked("items/{}", order.item, locks = scope, wait = *order.patience.lock().unwrap(), max_hold = "5s")]
    async fn sell(scope: &LockScope, order: &Order) -> Result<Duration> {
        reserve(scope, order.item).await
    }

    #[polylock::locked("{}/{id}", "items", locks = scope, ttl = Duration::from_secs(9), guard = item)]
    async fn reserve(scope: &LockScope, id: u64) -> Result<Duration> {
        Ok(item.remaining())
    }

    let locks = polylock::connect("memory:").await.unwrap();
    let sale = |scope| async move {
        sell(&scope, &Order { item: 7, patience: Duration::from_secs(2).into() }).await
    };
    assert_eq!(tokio::spawn(sale(locks.scope())).await.unwrap().unwrap(), Duration::from_secs(5));
    let _other = locks.lock("items/7").unwrap().try_acquire().await.unwrap();
    assert!(sale(locks.scope()).await.unwrap_err().is_busy());
}

#[tokio::test]
async fn a_known_loss_is_an_error_even_if_the_result_is_not_send() {
    #[polylock::locked("order", max_hold = "10ms")]
    async fn block(locks: &Locks) -> Result<std::rc::Rc<u8>> {
        std::thread::sleep(Duration::from_millis(20));
        Ok(7.into())
    }

    let locks = polylock::connect("memory:").await.unwrap();
    assert_eq!(block(&locks).await.unwrap_err().loss(), Some(polylock::Loss::MaxHold));
}

#[tokio::test]
async fn a_loss_that_only_the_release_finds_is_an_error() {
    #[polylock::locked("order")]
    async fn lose(locks: &Locks, folder: &std::path::Path) -> Result<u8> {
        std::fs::remove_file(folder.join("order.lock")).unwrap();
        Ok(7)
    }

    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("locks");
    let locks =
        polylock::connect(&format!("file://{}?ttl=1h&request_timeout=1h", folder.display())).await.unwrap();
    assert_eq!(lose(&locks, &folder).await.unwrap_err().kind(), ErrorKind::Lost);
}

/// Each wrapper around the body counts against the compiler's recursion limit when it proves that a future is `Send`.
#[tokio::test]
async fn nine_nested_functions_can_be_spawned() {
    macro_rules! nest {
        ($locks:ident, $($function:ident $name:literal $body:expr;)*) => {$(
            #[polylock::locked($name, locks = $locks)]
            async fn $function($locks: &Locks) -> Result<()> {
                $body.await
            }
        )*};
    }
    nest! { locks,
        f1 "1" f2(locks); f2 "2" f3(locks); f3 "3" f4(locks); f4 "4" f5(locks); f5 "5" f6(locks);
        f6 "6" f7(locks); f7 "7" f8(locks); f8 "8" f9(locks); f9 "9" std::future::ready(Ok(()));
    }
    let locks = polylock::connect("memory:").await.unwrap();
    tokio::spawn(async move { f1(&locks).await }).await.unwrap().unwrap();
}
