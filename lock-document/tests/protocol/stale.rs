//! Old states of a document, which come from a cache or from a backup.

use lock_core::{
    ErrorKind,
    backend::{Backend, Renewal, Written},
};
use lock_document::Occupant;

use crate::{
    memory::MemoryStore,
    support::{claim, held, name, write},
};

/// A job runs if its holder finds no record of a completion, so the holder's read must not miss the previous holder's
/// record.
#[tokio::test]
async fn a_holder_refuses_records_that_are_older_than_its_grant() {
    let (store, first, second) = (MemoryStore::used().await, claim(), claim());
    let (previous, client) = (store.client(), store.client());
    let token = held(&previous, &first).await;
    let before_the_mark = store.server().get(&name());
    previous.write_record(&first, &write("job", b"done", token, 1)).await.unwrap();
    previous.release(&first).await.unwrap();
    held(&client, &second).await;
    let current = store.server().get(&name());

    for cached in [before_the_mark, None] {
        store.server().set(&name(), cached);
        let error = client.read_record(&name(), "job").await.unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("cache"), "{error}");
    }
    store.server().set(&name(), current);
    assert_eq!(client.read_record(&name(), "job").await.unwrap().unwrap().value, b"done");
}

#[tokio::test]
async fn a_restored_document_is_usable_once_the_holder_has_lost_or_released_its_lock() {
    for renews in [true, false] {
        let (store, own) = (MemoryStore::used().await, claim());
        let (client, backup) = (store.client(), store.body());
        held(&client, &own).await;
        store.put(Some(&backup), Occupant::AsInDocument);
        if renews {
            assert_eq!(client.renew(&own).await.unwrap(), Renewal::Lost);
        } else {
            client.release(&own).await.unwrap();
        }
        assert!(client.read_record(&name(), "job").await.unwrap().is_none());
        held(&client, &claim()).await;
    }
}

#[tokio::test]
async fn a_holder_replaces_a_record_that_is_ahead_of_the_tokens() {
    let (store, own) = (MemoryStore::used().await, claim());
    let (client, mark) = (store.client(), r#"{"job":{"version":"900.1","written":0,"text":"old"}}"#);
    store.put(Some(&store.body().replace("{}", mark)), Occupant::AsInDocument);
    let token = held(&client, &own).await;
    assert!(client.read_record(&name(), "job").await.unwrap().unwrap().version.token > token.value());
    assert_eq!(client.write_record(&own, &write("job", b"new", token, 1)).await.unwrap(), Written::Written);
    assert_eq!(client.read_record(&name(), "job").await.unwrap().unwrap().value, b"new");
}
