//! Writes whose reply is lost, wrong or late.

use lock_core::{
    ErrorKind,
    backend::{Backend, Release, Renewal, Written},
};

use crate::{
    memory::{MemoryStore, WriteFault},
    support::{EXPIRY, SECOND, busy, claim, held, name, write},
};

#[tokio::test]
async fn a_grant_that_arrives_after_the_release_takes_no_lock() {
    for is_after_a_dead_holder in [false, true] {
        let (store, late) = (MemoryStore::used().await, claim());
        if is_after_a_dead_holder {
            held(&store.client(), &claim()).await;
            store.pass(EXPIRY);
        }
        let client = store.client();
        store.fail(WriteFault::Delayed);
        client.acquire(&late.clone().fresh(true)).await.unwrap_err();
        // Neither a refused write nor a conflict proves that the delayed grant can no longer take effect.
        store.fail(WriteFault::Denied);
        client.acquire(&late).await.unwrap_err();
        store.fail(WriteFault::Conflict);
        assert_eq!(client.release(&late).await.unwrap(), Release::Absent);
        assert!(!store.deliver(), "the late grant has taken the lock");
        held(&store.client(), &claim()).await;
    }
}

/// Only the client that has seen a claim's first request knows that no grant was sent, and can skip the release's read.
#[tokio::test]
async fn a_create_that_arrives_after_the_release_takes_no_lock() {
    for (is_fresh, is_same_client, reads) in [(true, true, 0), (false, true, 1), (true, false, 1)] {
        let (store, late) = (MemoryStore::new(SECOND), claim().fresh(is_fresh));
        let client = store.client();
        store.fail(WriteFault::Delayed);
        client.acquire(&late).await.unwrap_err();
        store.requests();
        let client = if is_same_client { client } else { store.client() };
        assert_eq!((client.release(&late).await.unwrap(), store.requests()), (Release::Absent, reads));
        assert!(store.deliver());
        held(&store.client(), &claim()).await;
    }
}

#[tokio::test]
async fn a_claim_whose_first_request_wrote_nothing_is_released_after_a_later_grant() {
    let (store, own) = (MemoryStore::new(SECOND), claim());
    let client = store.client();
    store.fail(WriteFault::LostReply);
    client.acquire(&own.clone().fresh(true)).await.unwrap_err();
    store.fail(WriteFault::LostReply);
    client.acquire(&own).await.unwrap_err();
    assert_eq!(client.release(&own).await.unwrap(), Release::Removed);
    held(&store.client(), &claim()).await;
}

/// A renewal changes only the nonce. Without a nonce, the document's hash, and so its version, would stay the same.
#[tokio::test]
async fn a_renewal_defeats_a_takeover_that_is_in_flight() {
    let (store, slow) = (MemoryStore::used().await, claim());
    let (holder, rival) = (store.client(), store.client());
    held(&holder, &slow).await;
    store.pass(EXPIRY);
    store.fail(WriteFault::Delayed);
    rival.acquire(&claim()).await.unwrap_err();
    assert!(matches!(holder.renew(&slow).await.unwrap(), Renewal::Kept(_)));
    assert!(!store.deliver(), "the lock was taken from a holder that had just renewed it");
}

#[tokio::test]
async fn an_unanswered_grant_is_not_left_behind_when_the_clock_goes_back() {
    let (store, late) = (MemoryStore::used().await, claim());
    let client = store.client();
    held(&store.client(), &claim()).await;
    store.pass(EXPIRY);
    store.fail(WriteFault::Delayed);
    client.acquire(&late).await.unwrap_err();
    store.server().elapsed -= SECOND;
    held(&client, &late).await;
    assert!(!store.deliver());
}

#[tokio::test]
async fn every_request_can_be_repeated_after_a_fault() {
    for fault in [WriteFault::LostReply, WriteFault::ConflictAfterSuccess, WriteFault::Conflict] {
        let (store, own) = (MemoryStore::used().await, claim());
        let client = store.client();
        store.fail(fault);
        drop(client.acquire(&own).await);
        let token = held(&client, &own).await;
        assert_eq!(token.value(), 2, "{fault:?}");

        store.fail(fault);
        assert!(matches!(client.renew(&own).await, Ok(Renewal::Kept(_)) | Err(_)), "{fault:?}");
        assert!(matches!(client.renew(&own).await, Ok(Renewal::Kept(_))), "{fault:?}");

        let record = write("", b"value", token, 1);
        store.fail(fault);
        assert!(
            matches!(client.write_record(&own, &record).await, Ok(Written::Written) | Err(_)),
            "{fault:?}"
        );
        assert_eq!(client.write_record(&own, &record).await.unwrap(), Written::Written);
        busy(&store.client(), &claim()).await;
        assert!(matches!(client.renew(&own).await, Ok(Renewal::Kept(_))), "{fault:?}");

        store.fail(fault);
        assert!(matches!(client.release(&own).await, Ok(Release::Removed) | Err(_)), "{fault:?}");
        assert_eq!(client.release(&own).await.unwrap(), Release::Absent, "{fault:?}");
        assert_eq!(client.read_record(&name(), "").await.unwrap().unwrap().value, b"value");
        held(&store.client(), &claim()).await;
    }
}

#[tokio::test]
async fn a_client_that_may_not_write_has_nothing_to_release() {
    let (store, own) = (MemoryStore::used().await, claim());
    let client = store.client();
    store.server().faults.extend([WriteFault::Denied; 2]);
    assert_eq!(client.acquire(&own).await.unwrap_err().kind(), ErrorKind::Denied);
    assert_eq!(client.release(&own).await.unwrap(), Release::Absent);
}

#[tokio::test]
async fn endless_conflicts_are_a_transient_error() {
    let store = MemoryStore::used().await;
    store.server().faults.extend([WriteFault::Conflict; 1_000]);
    assert!(store.client().acquire(&claim()).await.unwrap_err().is_transient());
}
