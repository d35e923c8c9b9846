//! Acquires and releases of many locks at once share transactions.

use std::collections::HashSet;

use futures_util::future::join_all;
use lock_core::{
    ErrorKind,
    backend::{Attempt, Backend, Claim, Release, Renewal},
};
use lock_zookeeper::ZookeeperBackend;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::support::{Ensemble, Tap, held, long_claim, options, until_children};

const CLAIMS: usize = 40;

/// The opcode of a `multi` request in ZooKeeper's protocol.
const MULTI: i32 = 14;

/// Returns fresh claims for different locks, whose directories are persistent.
async fn prepare(backend: &ZookeeperBackend, admin: &Client) -> Vec<Claim> {
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    for number in 0..CLAIMS {
        admin.mkdir(&format!("/locks/{number}"), &persistent).await.unwrap();
    }
    // Acquire a lock once, so that the session for this lease duration is already open.
    let first = long_claim("0");
    held(backend, &first).await;
    backend.release(&first).await.unwrap();
    (0..CLAIMS).map(|number| long_claim(&number.to_string()).queued(false).fresh(true)).collect()
}

/// Returns the token of each claim that got its lock.
async fn acquire(backend: &ZookeeperBackend, claims: &[Claim]) -> Vec<Result<Option<u64>, ErrorKind>> {
    let attempts = join_all(claims.iter().map(|claim| backend.acquire(claim))).await;
    let token = |attempt| if let Attempt::Held(grant) = attempt { Some(grant.token.value()) } else { None };
    attempts.into_iter().map(|attempt| attempt.map(token).map_err(|error| error.kind())).collect()
}

async fn release(backend: &ZookeeperBackend, claims: &[Claim]) -> Vec<Release> {
    join_all(claims.iter().map(|claim| backend.release(claim)))
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

/// Returns the transactions that created the nodes of a lock.
async fn queue(admin: &Client, claim: &Claim) -> Vec<u64> {
    let (directory, mut created) = (format!("/locks/{}", claim.name), Vec::new());
    for child in admin.list_children(&directory).await.unwrap_or_default() {
        let stat = admin.check_stat(&format!("{directory}/{child}")).await.unwrap().unwrap();
        created.push(stat.czxid.cast_unsigned());
    }
    created
}

#[tokio::test]
async fn many_locks_share_transactions() {
    let server = Ensemble::start(1);
    let (tap, admin) = (Tap::on(server.servers().remove(0)).await, server.admin().await);
    let backend = ZookeeperBackend::connect(options([tap.relay.address.clone()])).await.unwrap();
    let claims = prepare(&backend, &admin).await;
    let tokens = acquire(&backend, &claims).await;
    for (claim, token) in claims.iter().zip(&tokens) {
        assert_eq!(queue(&admin, claim).await, [token.unwrap().unwrap()]);
    }
    assert!(tokens.iter().flatten().collect::<HashSet<_>>().len() < CLAIMS, "no batch: {tokens:?}");
    tap.reset();
    assert_eq!(release(&backend, &claims).await, [Release::Removed; CLAIMS]);
    let requests = tap.counted().1;
    assert!(requests.contains_key(&MULTI) && requests.values().sum::<usize>() < CLAIMS, "{requests:?}");
    for claim in &claims {
        assert_eq!(queue(&admin, claim).await, [0; 0]);
    }
}

#[tokio::test]
async fn new_names_share_transactions_with_their_directories() {
    let server = Ensemble::start(1);
    let (tap, admin) = (Tap::on(server.servers().remove(0)).await, server.admin().await);
    let backend = ZookeeperBackend::connect(options([tap.relay.address.clone()])).await.unwrap();
    let new = |prefix| -> Vec<_> {
        (0..CLAIMS).map(|number| long_claim(&format!("{prefix}{number}")).queued(false).fresh(true)).collect()
    };
    held(&backend, &long_claim("first")).await;
    tap.reset();
    let claims = new("a");
    for (claim, token) in claims.iter().zip(acquire(&backend, &claims).await) {
        assert_eq!(queue(&admin, claim).await, [token.unwrap().unwrap()]);
    }
    // Four claims are sent individually with three requests each, and the rest share a batch, which a slow machine may
    // split.
    let requests = tap.counted().1;
    assert!(requests.values().sum::<usize>() < 2 * CLAIMS, "{requests:?}");
    release(&backend, &claims).await;
    // The server deletes the empty containers, which leaves the first lock and the node of the session.
    until_children(&admin, "/locks", 2).await;

    // Another client may hold a lock whose name is new to this client.
    let other = server.backend().await;
    held(&other, &long_claim("b20")).await;
    for (index, token) in acquire(&backend, &new("b")).await.into_iter().enumerate() {
        assert_eq!(token.unwrap().is_none(), index == 20);
    }
}

#[tokio::test]
async fn a_taken_or_damaged_lock_in_a_batch_harms_no_other() {
    let server = Ensemble::start(1);
    let (backend, other, admin) = (server.backend().await, server.backend().await, server.admin().await);
    let mut claims = prepare(&backend, &admin).await;
    let holder = long_claim("20");
    held(&other, &holder).await;
    for new in ["/locks/10", "/locks/11", "/locks/12"] {
        admin.delete(new, None).await.unwrap();
    }
    admin.set_acl("/locks/7", &Acls::anyone_read(), None).await.unwrap();
    let tokens = acquire(&backend, &claims).await;
    for (index, (claim, token)) in claims.iter().zip(&tokens).enumerate() {
        match index {
            7 => assert_eq!(*token, Err(ErrorKind::Denied)),
            20 => assert_eq!((*token, queue(&admin, claim).await.len()), (Ok(None), 1)),
            _ => assert_eq!(queue(&admin, claim).await, [token.unwrap().unwrap()]),
        }
    }

    for lost in ["/locks/25", "/locks/26", "/locks/27"] {
        let child = admin.list_children(lost).await.unwrap().remove(0);
        admin.delete(&format!("{lost}/{child}"), None).await.unwrap();
    }
    let releases = release(&backend, &claims).await;
    let absent: Vec<_> = (0..CLAIMS).filter(|index| releases[*index] == Release::Absent).collect();
    assert_eq!(absent, [7, 20, 25, 26, 27]);
    assert!(matches!(other.renew(&holder).await.unwrap(), Renewal::Kept(_)));

    // Delete the heartbeat nodes, without which a batch cannot learn its fencing token.
    for child in
        admin.list_children("/locks").await.unwrap().iter().filter(|child| child.starts_with("%session"))
    {
        admin.delete(&format!("/locks/{child}"), None).await.unwrap();
    }
    let claims = claims.split_off(21);
    for (claim, token) in claims.iter().zip(acquire(&backend, &claims).await) {
        assert_eq!(queue(&admin, claim).await, [token.unwrap().unwrap()]);
    }
}

/// In a shared transaction, the second claim would get the same fencing token as the first.
#[tokio::test]
async fn claims_of_one_lock_share_no_transaction() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let mut claims = prepare(&backend, &admin).await;
    claims.extend([(); 5].map(|()| long_claim("39").queued(true).fresh(true)));
    claims[39].queue = true;
    let tokens = acquire(&backend, &claims).await;
    assert_eq!(tokens.iter().flatten().flatten().count(), CLAIMS);
    assert_eq!(queue(&admin, &claims[39]).await.iter().collect::<HashSet<_>>().len(), 6);
}
