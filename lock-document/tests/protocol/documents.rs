//! What is stored, and what is refused.

use std::time::Duration;

use lock_core::{
    ErrorKind,
    backend::{Backend, Owner, Renewal},
};
use lock_document::Occupant;
use serde_json::Value;

use crate::{
    memory::MemoryStore,
    support::{SECOND, claim, held, name, write},
};

/// A document in format 1, which every later release must be able to read.
const FORMAT_1: &str = r#"{"polylock":1,"name":"orders/42","nonce":"5f0c","token":7,
"holder":{"owner":"000102030405060708090a0b0c0d0e0f","label":"web-2:4711","lease":33000,"since":1000,"renewed":2000,
"evicted":true},"records":{"":{"version":"7.1","written":2000,"text":"a\nb"},
"raw":{"version":"6.2","written":0,"base64":"AP8="}}}"#;

#[tokio::test]
async fn format_1_is_read_and_written() {
    let (store, mut own) = (MemoryStore::new(SECOND), claim());
    let client = store.client();
    own.owner = Owner::from_hex("000102030405060708090a0b0c0d0e0f").unwrap();
    store.pass(2 * SECOND);
    store.put(Some(FORMAT_1), Occupant::AsInDocument);
    let holder = client.status(&name()).await.unwrap().holders.remove(0);
    assert_eq!((&*holder.label, holder.remaining), ("web-2:4711", Some(Duration::from_secs(35))));
    assert_eq!(client.renew(&own).await.unwrap(), Renewal::Evicted);
    assert_eq!(client.read_record(&name(), "raw").await.unwrap().unwrap().value, [0, 255]);

    client.write_record(&own, &write("", b"a\nb", holder.token.unwrap(), 2)).await.unwrap();
    let mut written: Value = serde_json::from_str(&store.body()).unwrap();
    written["nonce"] = "5f0c".into();
    assert_eq!(written, serde_json::from_str::<Value>(&FORMAT_1.replace("7.1", "7.2")).unwrap());
}

#[tokio::test]
async fn a_document_that_is_not_understood_is_never_overwritten() {
    for (body, cause) in [
        (String::new(), "damaged"),
        ("\"a secret\"".into(), "another program"),
        (FORMAT_1[..100].into(), "damaged"),
        (FORMAT_1.replace("holder", "hodler"), "damaged"),
        (FORMAT_1.replace("0e0f", ""), "owner"),
        (FORMAT_1.replace("AP8=", "?"), "record"),
        (FORMAT_1.replace(":7,", ":9223372036854775808,"), "token"),
        (FORMAT_1.replace("orders/42", "orders/43"), "orders/43"),
        (FORMAT_1.replace(r#"polylock":1"#, r#"polylock":2"#), "format 2"),
        (r#"{"polylock":3}"#.into(), "format 3"),
    ] {
        let (store, own) = (MemoryStore::new(SECOND), claim());
        let client = store.client();
        store.put(Some(&body), Occupant::AsInDocument);
        for error in [
            client.acquire(&own).await.unwrap_err(),
            client.renew(&own).await.unwrap_err(),
            client.release(&own).await.unwrap_err(),
            client.status(&name()).await.unwrap_err(),
        ] {
            let text = error.to_string();
            assert_eq!(error.kind(), ErrorKind::ForeignData, "{text}");
            assert!(text.contains(cause) && !text.contains("secret"), "{text}");
        }
        assert_eq!(client.names("orders/42").await.unwrap(), []);
        assert_eq!(store.body(), body);
    }
}

#[tokio::test]
async fn tokens_respect_the_floor_and_fit_a_signed_integer() {
    let store = MemoryStore::new(SECOND);
    let client = store.client();
    for (floor, expected) in [(50, 50), (20, 51), (i64::MAX as u64, i64::MAX as u64)] {
        let own = claim();
        store.server().token_floor = floor;
        assert_eq!(held(&client, &own).await.value(), expected);
        client.release(&own).await.unwrap();
    }
    assert_eq!(client.acquire(&claim()).await.unwrap_err().kind(), ErrorKind::ForeignData);
}
