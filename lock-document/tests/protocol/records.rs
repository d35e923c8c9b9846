//! Records, their limits, and the recipes that use them.

use lock_core::{
    ErrorKind, Locks,
    backend::{Backend, Renewal, Written},
    recipes::{Once, Slot},
    state::Record,
};

use crate::{
    memory::MemoryStore,
    support::{SECOND, claim, held, name, write},
};

#[tokio::test]
async fn a_full_document_refuses_new_keys_until_old_ones_have_expired() {
    let (store, own) = (MemoryStore::new(SECOND), claim());
    let client = store.client();
    let token = held(&client, &own).await;
    client.write_record(&own, &write("job", b"started", token, 1)).await.unwrap();
    let (value, mut keys) = ([b'x'; 1_000], 0);
    let error = loop {
        match client.write_record(&own, &write(&keys.to_string(), &value, token, 1)).await {
            Ok(_) if keys < 64 => keys += 1,
            other => break other.unwrap_err(),
        }
    };
    assert!(keys >= 50 && error.kind() == ErrorKind::Unsupported, "{keys} keys: {error}");
    let longest = [0; Record::MAX_LEN];
    assert_eq!(client.write_record(&own, &write("job", &longest, token, 2)).await.unwrap(), Written::Written);
    client.write_record(&own, &write("0", &longest, token, 2)).await.unwrap_err();
    assert!(matches!(client.renew(&own).await.unwrap(), Renewal::Kept(_)));
    assert!(store.body().len() <= 64 * 1024);

    store.pass(Record::LIFETIME);
    let next = claim();
    let token = held(&client, &next).await;
    client.write_record(&next, &write("new", &value, token, 1)).await.unwrap_err();
    client.write_record(&next, &write("0", b"fresh", token, 1)).await.unwrap();
    store.pass(SECOND);
    client.write_record(&next, &write("new", &value, token, 2)).await.unwrap();
    assert_eq!(client.read_record(&name(), "0").await.unwrap().unwrap().value, b"fresh");
    assert_eq!(client.read_record(&name(), "1").await.unwrap(), None);
}

#[tokio::test]
async fn a_job_runs_once_for_each_key_and_has_a_history() {
    let store = MemoryStore::new(SECOND);
    let mut runs = 0;
    for key in ["a", "b", "a", "b"] {
        let lock = Locks::new(store.client()).unwrap().lock(name()).unwrap();
        if let Once::Due(job) = lock.once(&Slot::key(key).unwrap()).await.unwrap() {
            runs += 1;
            job.complete().await.unwrap();
        }
    }
    let locks = Locks::new(store.client()).unwrap();
    assert_eq!((runs, locks.lock(name()).unwrap().history().await.unwrap().runs.len()), (2, 2));
    assert_eq!(locks.jobs().await.unwrap(), [name()]);
}
