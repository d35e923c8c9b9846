//! Acquires and releases of many locks at once share transactions.

use std::{collections::HashSet, time::Duration};

use futures_util::future::join_all;
use lock_core::{
    ErrorKind,
    backend::{Attempt, Backend, Claim, Release, Renewal},
};

use crate::support::{Server, claim_for, connect, held, keys};

const CLAIMS: u64 = 40;

/// Returns fresh claims for different locks. An idle lease is ready for each claim, so that all are sent at the same
/// moment.
async fn prepare(backend: &dyn Backend) -> Vec<Claim> {
    // Use a new lease length for every eight claims, because the backend keeps eight idle leases of each length.
    let claim = |number| claim_for(&format!("n{number}"), Duration::from_secs(500 + number / 8));
    let claims = || (0..CLAIMS).map(|number| claim(number).queued(false).fresh(true)).collect::<Vec<_>>();
    let earlier = claims();
    assert_eq!(acquire(backend, &earlier).await.iter().flatten().count(), earlier.len());
    assert_eq!(release(backend, &earlier).await, vec![Release::Removed; earlier.len()]);
    claims()
}

/// Returns the token of each claim that got its lock.
async fn acquire(backend: &dyn Backend, claims: &[Claim]) -> Vec<Option<u64>> {
    let attempts = join_all(claims.iter().map(|claim| backend.acquire(claim))).await;
    let token = |attempt| if let Attempt::Held(grant) = attempt { Some(grant.token.value()) } else { None };
    attempts.into_iter().map(Result::unwrap).map(token).collect()
}

async fn release(backend: &dyn Backend, claims: &[Claim]) -> Vec<Release> {
    join_all(claims.iter().map(|claim| backend.release(claim)))
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

#[tokio::test]
async fn many_locks_share_transactions_within_the_limit_of_the_server() {
    for limit in ["--max-txn-ops=128", "--max-txn-ops=10"] {
        let server = Server::start(&[limit]);
        let (backend, mut admin) = (server.backend().await, server.admin().await);
        // Let the client find the server's limit first. Each refused batch halves the size of later batches.
        for _ in 0..6 {
            prepare(&backend).await;
        }
        let claims = prepare(&backend).await;
        let before = server.messages_of("Txn");
        let tokens = acquire(&backend, &claims).await;
        let acquired = server.messages_of("Txn");
        assert!(acquired - before < CLAIMS, "{limit}: {} transactions", acquired - before);
        for (claim, token) in claims.iter().zip(tokens) {
            let key = admin.get(format!("polylock/{}/uncontended", claim.name), None).await.unwrap();
            assert_eq!(Some(key.kvs()[0].create_revision().cast_unsigned()), token);
        }
        assert_eq!(release(&backend, &claims).await, vec![Release::Removed; claims.len()]);
        let releases = server.messages_of("Txn") - acquired;
        assert!(releases < CLAIMS, "{limit}: {releases} transactions");
        assert_eq!(keys(&mut admin).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_taken_or_lost_lock_in_a_batch_harms_no_other() {
    let server = Server::start(&[]);
    let (backend, other, mut admin) = (server.backend().await, server.backend().await, server.admin().await);
    let mut claims = prepare(&backend).await;
    let [holder, successor] = ["n20", "n25"].map(|name| claim_for(name, Duration::from_secs(500)));
    held(&other, &holder).await;
    claims[31].name = claims[30].name.clone();
    let tokens = acquire(&backend, &claims).await;
    let busy: Vec<_> = (0..claims.len()).filter(|index| tokens[*index].is_none()).collect();
    assert!(busy == [20, 30] || busy == [20, 31], "{busy:?}");
    assert!(tokens.iter().flatten().collect::<HashSet<_>>().len() < claims.len() - 2, "no batch: {tokens:?}");

    admin.delete("polylock/n25/uncontended", None).await.unwrap();
    held(&other, &successor).await;
    let releases = release(&backend, &claims).await;
    let absent: Vec<_> = (0..claims.len()).filter(|index| releases[*index] == Release::Absent).collect();
    assert_eq!(absent, [20, 25, busy[1]]);
    for claim in [&holder, &successor] {
        assert!(matches!(other.renew(claim).await.unwrap(), Renewal::Kept(_)));
    }
    assert_eq!(keys(&mut admin).await.len(), 2);
}

/// The server refuses a whole transaction if one of its leases is missing.
#[tokio::test]
async fn a_revoked_lease_in_a_batch_harms_no_claim() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin().await);
    let claims = prepare(&backend).await;
    for lease in admin.leases().await.unwrap().leases().iter().step_by(4) {
        admin.lease_revoke(lease.id()).await.unwrap();
    }
    assert_eq!(acquire(&backend, &claims).await.iter().flatten().count(), claims.len());
    assert_eq!(keys(&mut admin).await.len(), claims.len());
}

#[tokio::test]
async fn a_batch_takes_no_lock_that_the_user_may_only_read() {
    let server = Server::start(&[]);
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add locks:secret",
        "role add locks",
        "role grant-permission locks --prefix=true read polylock/",
        "role grant-permission locks --prefix=true readwrite polylock/n",
        "user grant-role locks locks",
        "auth enable",
    ] {
        server.control(&command.split(' ').collect::<Vec<_>>());
    }
    let backend =
        connect(&format!("etcd://locks:secret@{}?connect_timeout=30s", server.address())).await.unwrap();
    let mut claims = prepare(&backend).await;
    claims[20].name = lock_core::Name::new("other").unwrap();
    for (index, attempt) in
        join_all(claims.iter().map(|claim| backend.acquire(claim))).await.iter().enumerate()
    {
        match attempt {
            Ok(Attempt::Held(_)) if index != 20 => {}
            Err(error) if index == 20 && error.kind() == ErrorKind::Denied => {}
            other => panic!("{index}: {other:?}"),
        }
    }
}
