use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use lock_core::{Locks, Name, Options, backend::Url};
use lock_s3::DRIVER;

use crate::support::{LONG, connect, probed, stub};

/// This test uses a stub, because a real store would need thousands of locks for three pages.
#[tokio::test]
async fn a_list_follows_its_pages_and_the_status_of_one_lock_needs_none() {
    const HOLDER: &str = r#"{"owner":"000102030405060708090a0b0c0d0e0f","label":"web","lease":600000,"since":0,"evicted":false}"#;
    let name = |number: usize| Name::new(format!("lock-{number}")).unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let url = stub(move |request| {
        counted.fetch_add(1, SeqCst);
        let digit = |before| request.split_once(before).map(|(_, rest)| rest[..1].parse::<usize>().unwrap());
        let body = if request.contains("list-type=2") {
            let page = digit("continuation-token=").unwrap_or(0);
            let entries = [2 * page, 2 * page + 1].map(|number| {
                let key = (DRIVER.key)(&Url::parse("s3://locks").unwrap(), &name(number)).unwrap();
                format!("<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
            });
            let next = if page < 2 { (page + 1).to_string() } else { String::new() };
            let next = format!("<NextContinuationToken>{next}</NextContinuationToken>");
            format!("<ListBucketResult>{}{next}</ListBucketResult>", entries.concat())
        } else if let Some(number) = digit("/lock-") {
            let holder = if number % 5 == 0 { HOLDER } else { "null" };
            format!(
                r#"{{"polylock":1,"name":"lock-{number}","nonce":"","token":1,"holder":{holder},"records":{{}}}}"#
            )
        } else {
            return probed(request).unwrap();
        };
        (200, body)
    });
    let options = Options::default().with_ttl(6 * LONG).with_request_timeout(LONG);
    let (locks, mut examined) = (Locks::with_options(connect(&url).await.unwrap(), options).unwrap(), 0);
    requests.store(0, SeqCst);
    assert_eq!(locks.names_with_progress("", |count| examined = count).await.unwrap(), [name(0), name(5)]);
    assert_eq!((examined, requests.swap(0, SeqCst)), (6, 3 + 6));
    assert_eq!(locks.lock(name(5)).unwrap().status().await.unwrap().holders.len(), 1);
    assert_eq!(requests.load(SeqCst), 1);
}
