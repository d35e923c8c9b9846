//! Checks of batches that are the same on all SQL servers.

use futures_util::future::join_all;
use lock_conformance::{
    Server, ServerAction,
    support::{TIMEOUT, busy, held},
};
use lock_core::{
    ErrorKind, FencingToken, Name,
    backend::{Attempt, Backend, Claim, Owner, Release},
};

pub(crate) const LOCKS: usize = 90;

/// Returns fresh claims for the locks `PREFIX0`, `PREFIX1` and so on.
pub(crate) fn claims(prefix: &str) -> Vec<Claim> {
    let claim = |number| {
        let name = Name::new(format!("{prefix}{number}")).unwrap();
        Claim::new(name, Owner::random().unwrap(), 4 * TIMEOUT).fresh(true).labelled("it's")
    };
    (0..LOCKS).map(claim).collect()
}

/// Stops the server until all requests have begun. Otherwise it might answer each before the next one begins.
pub(crate) async fn at_once<T>(server: &impl Server, requests: impl Future<Output = T>) -> T {
    server.act(ServerAction::Stop).unwrap();
    tokio::join!(biased; requests, async { server.act(ServerAction::Continue).unwrap() }).0
}

pub(crate) async fn acquire_all(backend: &impl Backend, claims: &[Claim]) -> Vec<FencingToken> {
    join_all(claims.iter().map(async |claim| held(backend, claim).await.token)).await
}

pub(crate) async fn release_all(backend: &impl Backend, claims: &[Claim]) {
    for released in join_all(claims.iter().map(|claim| backend.release(claim))).await {
        assert_eq!(released.unwrap(), Release::Removed);
    }
}

/// `writes` counts the transactions or statements that have changed rows.
pub(crate) async fn many_locks_take_few_writes(
    server: &impl Server,
    backend: &impl Backend,
    writes: impl Fn() -> u32,
) {
    let prefix = r"few '?\é";
    let (first, second) = (claims(prefix), claims(prefix));
    let earlier = acquire_all(backend, &first).await;
    let before = writes();
    at_once(server, release_all(backend, &first)).await;
    let tokens = at_once(server, acquire_all(backend, &second)).await;
    let used = writes() - before;
    assert!(used < LOCKS as u32 / 2, "{used} writes for {LOCKS} releases and as many acquires");
    for ((claim, token), earlier) in second.iter().zip(tokens).zip(earlier) {
        let holder = backend.status(&claim.name).await.unwrap().holders.remove(0);
        assert_eq!((holder.owner, holder.token), (Some(claim.owner), Some(token)));
        assert!(token > earlier);
    }
}

/// `expire` ends the lease of a lock. `lock_row` locks its row in another transaction, which stays open.
pub(crate) async fn a_lock_with_trouble_harms_no_other<T>(
    [backend, other]: [&impl Backend; 2],
    expire: impl Fn(&str),
    lock_row: impl AsyncFnOnce(&str) -> T,
) {
    // The batch of acquires includes a held lock, a free lock with a waiter, and a lock that two claims ask for.
    let (mut ours, theirs, waiting) = (claims("n"), claims("n"), claims("n"));
    held(other, &theirs[50]).await;
    held(other, &theirs[51]).await;
    busy(other, &waiting[51].clone().queued(true)).await;
    expire("n51");
    ours[53].name = ours[52].name.clone();
    let attempts = join_all(ours.iter().map(|claim| backend.acquire(claim))).await;
    let is_busy = |number: &usize| matches!(attempts[*number].as_ref().unwrap(), Attempt::Busy(_));
    let refused: Vec<_> = (0..LOCKS).filter(is_busy).collect();
    assert!(matches!(refused[..], [50, 51, 52 | 53]), "{refused:?}");

    // The batch of releases includes the three refused claims, a lock with a waiter, and a lock whose lease has ended.
    busy(other, &waiting[60].clone().queued(true)).await;
    expire("n61");
    for (number, released) in
        join_all(ours.iter().map(|claim| backend.release(claim))).await.iter().enumerate()
    {
        let is_absent = number == 61 || refused.contains(&number);
        assert_eq!(*released.as_ref().unwrap() == Release::Absent, is_absent, "{number}");
    }
    for claim in [&theirs[50], &waiting[51], &waiting[60]] {
        assert_eq!(backend.status(&claim.name).await.unwrap().holders[0].owner, Some(claim.owner));
    }

    // The request of a locked row fails after a second. The requests for the other locks do not fail with it.
    let ours = claims("locked");
    acquire_all(backend, &ours).await;
    let _row_lock = lock_row("locked70").await;
    for (number, released) in
        join_all(ours.iter().map(|claim| backend.release(claim))).await.iter().enumerate()
    {
        let expected = if number == 70 { Err(ErrorKind::Unavailable) } else { Ok(&Release::Removed) };
        assert_eq!(released.as_ref().map_err(lock_core::Error::kind), expected, "{number}");
    }
    let mut again = claims("locked");
    again.remove(70);
    acquire_all(backend, &again).await;
}
