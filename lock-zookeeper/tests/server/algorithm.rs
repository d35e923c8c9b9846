//! What acquire, renew and release do on the server: nodes, owners, queues and permissions.

use std::{future::poll_fn, pin::pin, sync::Arc, time::Duration};

use lock_conformance::support::abandon;
use lock_conformance::support::passed_alone;
use lock_core::{
    ErrorKind, Locks, Options,
    backend::{Attempt, Backend, Claim, Moment, Owner, Release, Renewal},
};
use lock_zookeeper::{ZookeeperBackend, ZookeeperOptions};
use tokio::{task::coop::consume_budget, time::timeout};
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Error, Permission};

use crate::support::{Ensemble, TIMEOUT, busy, claim, held, held_eventually, name};

#[tokio::test]
async fn a_claim_is_an_ephemeral_node_under_a_container() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let claim = claim("orders/42");
    let grant = held(&backend, &claim).await;
    let children = admin.list_children("/locks/orders%2F42").await.unwrap();
    assert_eq!(children, [format!("_c_{}-lock-0000000000", claim.owner.to_hex())]);
    let path = format!("/locks/orders%2F42/{}", children[0]);
    let (data, stat) = admin.get_data(&path).await.unwrap();
    assert_eq!(data, b"1 test");
    assert_eq!(u64::try_from(stat.czxid).unwrap(), grant.token.value());
    assert_ne!(stat.ephemeral_owner, 0);
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
    let gone = async {
        while admin.check_stat("/locks/orders%2F42").await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, gone).await.expect("the server deletes containers that are empty");
}

#[tokio::test]
async fn a_session_timeout_is_half_as_long_again_as_the_lease() {
    let server = Ensemble::start(1);
    let backend = server.backend().await;
    let claim = claim("a");
    assert_eq!(held(&backend, &claim).await.lease.length, claim.lease);
    assert!(server.four_letters("cons").contains("to=15000"), "no session of 15 s");
}

#[tokio::test]
async fn tokens_grow_when_the_sequence_numbers_start_again() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let first = claim("a");
    let token = held(&backend, &first).await.token;
    backend.release(&first).await.unwrap();
    // Ignore an error, because the server may already have deleted the empty directory.
    let _ = admin.delete("/locks/a", None).await;
    let second = claim("a");
    assert!(held(&backend, &second).await.token > token);
    let children = admin.list_children("/locks/a").await.unwrap();
    assert!(children[0].ends_with("-lock-0000000000"), "{children:?}");
}

/// The server counts to 2^31 - 1, and gives every further node the same number.
#[tokio::test]
async fn claims_keep_their_order_when_the_numbers_are_used_up() {
    let server = Ensemble::start(1);
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    server.admin().await.mkdir("/locks/a", &persistent).await.unwrap();
    server.set_stats(&[("/locks/a", "cversion", i64::from(i32::MAX) - 1)]);
    let (first, second) = (server.backend().await, server.backend().await);
    let claims: Vec<_> = (0..5).map(|_| claim("a").queued(true)).collect();
    let mut last = held(&first, &claims[0]).await.token;
    let mut notifications = Vec::new();
    for (number, claim) in claims.iter().enumerate().skip(1) {
        let backend = if number % 2 == 0 { &first } else { &second };
        notifications.push(busy(backend, claim).await.notification.unwrap());
    }
    for (number, notification) in (1..).zip(notifications) {
        let (holder, next) = if number % 2 == 0 { (&second, &first) } else { (&first, &second) };
        for later in &claims[number + 1..] {
            busy(next, later).await;
        }
        holder.release(&claims[number - 1]).await.unwrap();
        timeout(TIMEOUT, notification).await.unwrap();
        let token = held(next, &claims[number]).await.token;
        assert!(token > last, "{token} after {last}");
        last = token;
    }
    let nodes = server.admin().await.list_children("/locks/a").await.unwrap();
    assert!(nodes[0].ends_with("-lock-2147483647"), "{nodes:?}");
}

#[tokio::test]
async fn other_children_are_ignored_and_not_deleted() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    admin.mkdir("/locks/a/below", &persistent).await.unwrap();
    for node in ["0000000000", "x-0000000000", "lock-", "_c_a-lock-0000000000.bak"] {
        admin.create(&format!("/locks/a/{node}"), b"kept", &persistent).await.unwrap();
    }
    let claim = claim("a");
    held(&backend, &claim).await;
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
    drop(backend);
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 5);
}

/// Another client deletes the parent as fast as it can, while several claims are acquired and released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parent_that_is_deleted_again_and_again_causes_no_error() {
    let server = Ensemble::start(1);
    let admin = server.admin().await;
    let (observer, (counter, deletions)) = (admin.clone(), tokio::sync::watch::channel(0));
    let deleting = tokio::spawn(async move {
        loop {
            if admin.delete("/locks/a", None).await.is_ok() {
                counter.send_modify(|count| *count += 1);
            }
        }
    });
    let mut backends = Vec::new();
    for _ in 0..4 {
        backends.push(Arc::new(server.backend().await));
    }
    let count_grants = |backend: Arc<ZookeeperBackend>| async move {
        let mut grants = 0;
        for _ in 0..5 {
            let claim = claim("a");
            if let Attempt::Held(_) = backend.acquire(&claim).await.unwrap() {
                assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
                grants += 1;
            }
        }
        grants
    };
    let contend = async {
        let mut rounds = 0;
        while rounds < 10 || *deletions.borrow() < 10 {
            let clients: tokio::task::JoinSet<_> = backends.iter().cloned().map(count_grants).collect();
            assert!(clients.join_all().await.iter().sum::<u32>() > 0, "nobody got the free lock");
            // Wait until the parent is deleted, so that every round starts without it.
            while observer.check_stat("/locks/a").await.unwrap().is_some() {}
            rounds += 1;
        }
    };
    timeout(TIMEOUT, contend).await.unwrap();
    deleting.abort();
}

/// The client renews another claim, so its session does not end.
#[tokio::test]
async fn a_claim_that_nobody_renews_is_deleted_by_its_client() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let lease = Duration::from_secs(4);
    let (abandoned, kept) = (with_lease("a", lease), with_lease("b", lease));
    let end = held(&backend, &abandoned).await.lease.end();
    held(&backend, &kept).await;
    let gone = async {
        // Accept a missing directory too, because the server deletes the directory once it is empty.
        while !matches!(admin.list_children("/locks/a").await.as_deref(), Ok([]) | Err(Error::NoNode)) {
            assert!(matches!(backend.renew(&kept).await.unwrap(), Renewal::Kept(_)));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, gone).await.unwrap();
    assert!(Moment::now() >= end, "deleted before the end of its lease");
    assert_eq!(backend.renew(&abandoned).await.unwrap(), Renewal::Lost);
    assert!(matches!(backend.renew(&kept).await.unwrap(), Renewal::Kept(_)));
}

/// The acquire is dropped before its answer arrives, so the client does not know the node's full name.
#[tokio::test]
async fn a_claim_whose_acquire_was_dropped_is_deleted() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let lease = Duration::from_secs(4);
    // Take the lock with another claim first, which opens the session and creates the directory.
    let holder = with_lease("a", lease);
    held(&backend, &holder).await;
    let dropped = with_lease("a", lease).queued(true);
    abandon(backend.acquire(&dropped));
    let prefix = format!("_c_{}-", dropped.owner.to_hex());
    let exists = async || {
        let children = admin.list_children("/locks/a").await.unwrap();
        children.iter().any(|child| child.starts_with(&prefix))
    };
    let created_and_deleted = async {
        while !exists().await {}
        while exists().await {
            assert!(matches!(backend.renew(&holder).await.unwrap(), Renewal::Kept(_)));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, created_and_deleted).await.unwrap();
}

/// The node stays until its session ends, and the cleanup goes on with other claims.
#[tokio::test]
async fn a_claim_that_cannot_be_deleted_is_logged_and_does_not_stop_the_cleanup() {
    if passed_alone() {
        return;
    }
    let (log, _logging) = crate::support::log();
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let lease = Duration::from_secs(3);
    let (closed, open) = (with_lease("a", lease), with_lease("b", lease));
    held(&backend, &closed).await;
    let acls = [Permission::CREATE, Permission::READ, Permission::ADMIN];
    let acls = acls.map(|permission| Acl::new(permission, AuthId::anyone()));
    admin.set_acl("/locks/a", &acls, None).await.unwrap();
    held(&backend, &open).await;
    let warnings =
        || log.text().lines().filter(|line| line.contains("WARN lock_zookeeper::requests::cleanup")).count();
    let gone = async |directory: &str| {
        // Accept a missing directory too, because the server deletes the directory once it is empty.
        while !matches!(admin.list_children(directory).await.as_deref(), Ok([]) | Err(Error::NoNode)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, gone("/locks/b")).await.expect("the other claim is deleted");
    let warned = async {
        while warnings() == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, warned).await.expect("a warning");
    // A claim that is created after the warning is deleted, too.
    held(&backend, &with_lease("c", lease)).await;
    timeout(TIMEOUT, gone("/locks/c")).await.expect("a later claim is deleted");
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 1);
    assert_eq!(warnings(), 1, "{}", log.text());
}

fn with_lease(of: &str, lease: Duration) -> Claim {
    Claim::new(name(of), Owner::random().unwrap(), lease)
}

#[tokio::test]
async fn a_waiter_whose_session_has_ended_queues_again() {
    let server = Ensemble::start(1);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let (claim, waiting) = (claim("a"), claim("a").queued(true));
    held(&holder, &claim).await;
    let notification = busy(&waiter, &waiting).await.notification.unwrap();
    end_session_of(&server, &waiting).await;
    assert!(timeout(TIMEOUT, notification).await.unwrap().is_none(), "a grant from a session that has ended");
    let again = busy(&waiter, &waiting).await;
    holder.release(&claim).await.unwrap();
    timeout(TIMEOUT, again.notification.unwrap()).await.unwrap();
    held(&waiter, &waiting).await;
}

/// The claim behind the deleted waiter becomes the first in the queue.
#[tokio::test]
async fn a_waiter_whose_node_was_deleted_is_not_granted_the_lock_by_a_release() {
    let server = Ensemble::start(1);
    let (holder, waiter, admin) = (server.backend().await, server.backend().await, server.admin().await);
    let (claim, waiting) = (claim("a"), claim("a").queued(true));
    held(&holder, &claim).await;
    let notification = busy(&waiter, &waiting).await.notification.unwrap();
    let prefix = format!("_c_{}-", waiting.owner.to_hex());
    let children = admin.list_children("/locks/a").await.unwrap();
    let node = children.iter().find(|child| child.starts_with(&prefix)).unwrap();
    admin.delete(&format!("/locks/a/{node}"), None).await.unwrap();
    holder.release(&claim).await.unwrap();
    assert!(timeout(TIMEOUT, notification).await.unwrap().is_none(), "a grant without a node");
    held(&waiter, &waiting).await;
}

/// Under contention, both claims ahead are often gone before the waiter has noticed the first release.
#[tokio::test]
async fn two_quick_releases_grant_the_lock_unless_the_waiter_was_evicted() {
    let server = Ensemble::start(1);
    let backend = server.backend().await;
    for is_evicted in [false, true] {
        let [first, second, third] = [(); 3].map(|()| claim("a").queued(true));
        let token = held(&backend, &first).await.token;
        busy(&backend, &second).await;
        let notification = busy(&backend, &third).await.notification.unwrap();
        backend.release(&first).await.unwrap();
        backend.release(&second).await.unwrap();
        if is_evicted {
            assert!(backend.evict(&third.name, third.owner).await.unwrap());
        }
        let grant = timeout(TIMEOUT, notification).await.unwrap();
        assert_eq!(grant.map(|grant| grant.token > token), (!is_evicted).then_some(true));
        backend.release(&third).await.unwrap();
    }
}

#[tokio::test]
async fn a_holder_whose_session_has_ended_is_notified_immediately() {
    let server = Ensemble::start(1);
    let options = Options::default().with_ttl(Duration::from_secs(300));
    let locks = Locks::with_options(server.backend().await, options).unwrap();
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let first = guard.fencing_token();
    end_session_of(&server, &Claim::new(name("a"), guard.owner(), Duration::ZERO)).await;
    // The guard must notice the loss within `TIMEOUT`, long before its next renewal is due.
    let loss = timeout(TIMEOUT, guard.ended()).await.unwrap();
    assert_eq!(loss, lock_core::Ended::Lost(lock_core::Loss::Revoked));
    let again = locks.lock("a").unwrap().acquire().await.unwrap();
    assert!(again.fencing_token() > first);
}

/// Closes the session that owns the claim's node from another connection. Its client sees the session as expired.
async fn end_session_of(server: &Ensemble, claim: &Claim) {
    server.close_session(session_of(&server.admin().await, claim).await);
}

/// Returns the ID of the session that owns the claim's node.
async fn session_of(admin: &Client, claim: &Claim) -> i64 {
    let directory = format!("/locks/{}", claim.name);
    let prefix = format!("_c_{}-", claim.owner.to_hex());
    let children = admin.list_children(&directory).await.unwrap();
    let node = children.iter().find(|child| child.starts_with(&prefix)).unwrap();
    let stat = admin.check_stat(&format!("{directory}/{node}")).await.unwrap().unwrap();
    stat.ephemeral_owner
}

/// An old session can leave a node behind, if it ends while its last request creates the node. The new session cannot
/// keep that node alive, so it must replace the node, whichever request discovers it.
#[tokio::test]
async fn a_node_of_an_older_session_is_replaced() {
    if passed_alone() {
        return;
    }
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    admin.create("/locks/a", b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    // Use two lease durations, so that the backend opens two sessions.
    let older = claim("b");
    held(&backend, &older).await;
    let session = session_of(&admin, &older).await;
    let new_claim = || with_lease("a", Duration::from_secs(60));
    let create_duplicate = |claim: &Claim| {
        server.create_in_session(session, &format!("/locks/a/_c_{}-lock-", claim.owner.to_hex()));
    };

    let searched = new_claim();
    create_duplicate(&searched);
    assert_eq!(session_of(&admin, &searched).await, session);
    assert_eq!(backend.renew(&searched).await.unwrap(), Renewal::Lost);
    assert_eq!(admin.list_children("/locks/a").await.unwrap(), [""; 0]);

    let (fresh, cut_off) = (new_claim(), new_claim());
    create_duplicate(&fresh);
    held(&backend, &fresh).await;
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 1);
    assert_ne!(session_of(&admin, &fresh).await, session);
    backend.release(&fresh).await.unwrap();

    create_duplicate(&cut_off);
    abandon(backend.acquire(&cut_off));
    held(&backend, &cut_off).await;
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 1);
    assert_ne!(session_of(&admin, &cut_off).await, session);
    // The other session has not ended.
    assert_eq!(session_of(&admin, &older).await, session);
}

#[tokio::test]
async fn waiters_that_give_up_leave_no_watches() {
    let server = Ensemble::start(1);
    let (holder, client) = (server.backend().await, server.backend().await);
    let options = Options::default().with_ttl(Duration::from_secs(30));
    // Hold the lock through `Locks`, which keeps renewing it however long the attempts take.
    let holder = Locks::with_options(holder, options.clone()).unwrap();
    let _held = holder.lock("a").unwrap().acquire().await.unwrap();
    let locks = Locks::with_options(client, options).unwrap();
    let lock = locks.lock("a").unwrap();
    for _ in 0..100 {
        assert!(lock.acquire_within(Duration::from_millis(2)).await.unwrap_err().is_busy());
    }
    let few = async {
        while server.watches() > 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, few).await.unwrap_or_else(|_| panic!("{} watches", server.watches()));
}

#[tokio::test]
async fn only_clients_with_the_password_can_use_the_locks() {
    let server = Ensemble::start(1);
    let options = server.options().user("me").password("s3cr3t:");
    let backend = ZookeeperBackend::connect(options.clone()).await.unwrap();
    let first = claim("a");
    held(&backend, &first).await;
    let same_user = ZookeeperBackend::connect(options).await.unwrap();
    busy(&same_user, &claim("a")).await;

    let began = Moment::now();
    let wrong = server.options().user("me").password("wrong-s3cr3t");
    for options in [server.options(), wrong] {
        let error = ZookeeperBackend::connect(options).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
        assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{error:?}");
    }
    assert!(Moment::now().saturating_since(began) < Duration::from_secs(5));
    assert_eq!(backend.release(&first).await.unwrap(), Release::Removed);
    held_eventually(&same_user, &claim("a")).await;
}

/// After one lock is denied, the client can still acquire other locks.
#[tokio::test]
async fn a_lock_of_another_user_is_denied_and_not_retried() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    admin.auth("digest", b"other:pass").await.unwrap();
    admin.create("/locks/a", b"", &CreateMode::Persistent.with_acls(Acls::creator_all())).await.unwrap();
    let locks = Locks::new(backend).unwrap();
    let error = timeout(TIMEOUT, locks.lock("a").unwrap().acquire()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    drop(locks.lock("b").unwrap().acquire().await.unwrap());
}

/// While a password is being rolled out, clients without the password cannot read the nodes of clients that use it.
#[tokio::test]
async fn a_claim_that_cannot_read_its_predecessor_is_denied_and_leaves_nothing() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let predecessor = create_predecessor(&admin, Acls::anyone_all()).await;
    for _ in 0..2 {
        let error = backend.acquire(&claim("a").queued(true).fresh(true)).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
        assert_eq!(admin.list_children("/locks/a").await.unwrap(), [predecessor.as_str()]);
    }
}

/// After a refusal, the caller might assume that a fresh claim has left nothing on the server.
#[tokio::test]
async fn a_denied_claim_that_cannot_be_deleted_is_an_unknown_outcome() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    // Nobody may delete a node of the directory.
    let acls =
        [Permission::CREATE | Permission::READ, Permission::ADMIN].map(|p| Acl::new(p, AuthId::anyone()));
    create_predecessor(&admin, Acls::new(&acls)).await;
    let ours = claim("a").queued(true).fresh(true);
    let error = backend.acquire(&ours).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Unavailable, true), "{error}");
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 2);
    let error = backend.acquire(&ours.clone().fresh(false)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    admin.set_acl("/locks/a", &[Acl::new(Permission::ALL, AuthId::anyone())], None).await.unwrap();
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    assert_eq!(admin.list_children("/locks/a").await.unwrap().len(), 1);
}

/// Creates a directory with these permissions, and in it the first claim, which only another user can access.
/// Returns the name of the claim's node.
async fn create_predecessor(admin: &Client, acls: Acls<'_>) -> String {
    admin.create("/locks/a", b"", &CreateMode::Persistent.with_acls(acls)).await.unwrap();
    admin.auth("digest", b"other:pass").await.unwrap();
    let closed = CreateMode::EphemeralSequential.with_acls(Acls::creator_all());
    let (_, number) = admin.create("/locks/a/_c_a-lock-", b"", &closed).await.unwrap();
    format!("_c_a-lock-{number}")
}

#[tokio::test]
async fn locks_can_be_below_the_root_node_of_the_servers() {
    let server = Ensemble::start(1);
    let options = ZookeeperOptions::new(server.servers()).connect_timeout(TIMEOUT);
    let backend = ZookeeperBackend::connect(options).await.unwrap();
    for name in ["a", "zookeeper", ".", "..", "/"] {
        held(&backend, &claim(name)).await;
    }
    // ZooKeeper's own nodes are not listed as locks.
    assert_eq!(backend.names("").await.unwrap().len(), 5);
    let nodes = server.admin().await.list_children("/").await.unwrap();
    for node in ["a", "%7Aookeeper", "%2E", "%2E%2E", "%2F", "zookeeper"] {
        assert!(nodes.iter().any(|there| there == node), "{node} in {nodes:?}");
    }
}

/// When a task has used up its budget of 128 operations, Tokio's channels are pending although they have a message.
#[tokio::test]
async fn a_busy_task_does_not_renew_a_deleted_node() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    for spent in 120..128 {
        let claim = claim("a");
        held(&backend, &claim).await;
        // The first renewal sets the watch on the claim's node.
        assert!(matches!(backend.renew(&claim).await.unwrap(), Renewal::Kept(_)));
        let node = admin.list_children("/locks/a").await.unwrap().remove(0);
        admin.delete(&format!("/locks/a/{node}"), None).await.unwrap();

        // Use up Tokio's budget only in the first 51 polls, so that the renewal can eventually finish.
        let (mut renewal, mut busy_polls) = (backend.renew(&claim), [128].into_iter().chain([spent; 50]));
        let answer = poll_fn(|context| {
            for _ in 0..busy_polls.next().unwrap_or(0) {
                let _ = pin!(consume_budget()).poll(context);
            }
            renewal.as_mut().poll(context)
        });
        assert_eq!(answer.await.unwrap(), Renewal::Lost, "with {spent} operations spent");
    }
}
