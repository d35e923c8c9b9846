//! The application's own transactions, on the condition that it holds a lock.

use std::time::Duration;

use etcd_client::{Client, Compare, DeleteOptions, Txn, TxnOp};
use lock_core::{ErrorKind, Locks, Options, backend::Backend};
use lock_etcd::{EtcdBackend, EtcdOptions, Fence};

use crate::support::{Server, TIMEOUT, keys, soon};

fn options(server: &Server) -> EtcdOptions {
    EtcdOptions::new([server.address()]).unwrap().connect_timeout(TIMEOUT)
}

/// Returns a client whose ttl is so long that it renews no lock during a test. Its holders therefore notice neither a
/// loss nor an eviction.
async fn locks(options: &EtcdOptions) -> Locks {
    let long_timeout = Options::default().with_ttl(Duration::from_secs(600)).with_request_timeout(TIMEOUT);
    Locks::with_options(EtcdBackend::connect(options.clone()).await.unwrap(), long_timeout).unwrap()
}

async fn writes(client: &Client, fence: &[Compare]) -> bool {
    let transaction = Txn::new().when(fence).and_then([TxnOp::put("data", "new", None)]);
    client.kv_client().txn(transaction).await.unwrap().succeeded()
}

#[tokio::test]
async fn a_holder_that_has_not_noticed_its_loss_cannot_write() {
    let server = Server::start(&[]);
    let (prefixed, mut client) = (options(&server).prefix("app").unwrap(), server.admin().await);
    let stale = locks(&prefixed).await.lock("a/b").unwrap().acquire().await.unwrap();
    let fence = stale.fence(&client, &prefixed).await.unwrap();
    assert!(writes(&client, &fence).await);
    assert_eq!(stale.fence(&client, &options(&server)).await.unwrap_err().kind(), ErrorKind::Lost);

    client.delete("app/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    assert!(!writes(&client, &fence).await);
    let next = locks(&prefixed).await.lock("a/b").unwrap().acquire().await.unwrap();
    assert!(stale.is_held() && !writes(&client, &fence).await);
    assert_eq!(stale.fence(&client, &prefixed).await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(writes(&client, &next.fence(&client, &prefixed).await.unwrap()).await);

    // A rebuilt cluster gives the same key and revision to another holder.
    let rebuilt = Server::start(&[]);
    let twin =
        locks(&options(&rebuilt).prefix("app").unwrap()).await.lock("a/b").unwrap().acquire().await.unwrap();
    assert_eq!(twin.fencing_token(), stale.fencing_token());
    assert!(!writes(&rebuilt.admin().await, &fence).await);
}

#[tokio::test]
async fn shared_evicted_and_queued_holders_write_until_they_release() {
    let server = Server::start(&[]);
    let (options, mut client) = (options(&server), server.admin().await);
    let shared = locks(&options).await.lock("a").unwrap().shared();
    let readers = [shared.acquire().await.unwrap(), shared.acquire().await.unwrap()];
    let exclusive = locks(&options).await.lock("a").unwrap();
    let waiting = tokio::spawn(async move { exclusive.acquire().await.unwrap() });
    soon("the waiter's key", async { while keys(&mut client).await.len() < 3 {} }).await;
    for reader in readers.into_iter().rev() {
        let fence = reader.fence(&client, &options).await.unwrap();
        assert!(server.backend().await.evict(reader.name(), reader.owner()).await.unwrap());
        assert!(writes(&client, &fence).await && !waiting.is_finished());
        reader.release().await.unwrap();
        assert!(!writes(&client, &fence).await);
    }
    let writer = soon("the lock", waiting).await.unwrap();
    assert!(writes(&client, &writer.fence(&client, &options).await.unwrap()).await);
}
