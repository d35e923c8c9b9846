//! Answers that AWS and other stores give, and MinIO does not.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use lock_core::{ErrorKind, backend::Backend};

use crate::support::{LONG, assert_says, claim, connect, stub, try_acquire};

fn refusal(status: u16, code: &str) -> (u16, String) {
    let echo = "<CanonicalRequest>x-amz-security-token:s3cr3t</CanonicalRequest>";
    (status, format!("<Error><Code>{code}</Code><Message>no</Message>{echo}</Error>"))
}

#[tokio::test]
async fn a_store_that_ignores_one_of_the_conditions_is_refused() {
    for (honoured, ignored) in [("\nif-match:", "(If-None-Match)"), ("\nif-none-match:", "(If-Match)")] {
        let url = stub(move |request| (if request.contains(honoured) { 412 } else { 200 }, String::new()));
        assert_says(&connect(&url).await.unwrap_err(), ErrorKind::Unsupported, ignored);
    }
}

#[tokio::test]
async fn a_refusal_is_explained_without_its_body_and_not_repeated() {
    for (status, code, kind, words) in [
        (301, "PermanentRedirect", ErrorKind::InvalidInput, "`region`"),
        (400, "AuthorizationHeaderMalformed", ErrorKind::InvalidInput, "`region`"),
        (400, "ExpiredToken", ErrorKind::Denied, "refused the keys (ExpiredToken: no)"),
        (400, "InvalidRequest", ErrorKind::InvalidInput, "InvalidRequest: no"),
        (400, "RequestTimeout", ErrorKind::Unavailable, "RequestTimeout"),
        (403, "SignatureDoesNotMatch", ErrorKind::Denied, "refused the keys"),
        (429, "TooManyRequests", ErrorKind::Unavailable, "TooManyRequests"),
        (501, "NotImplemented", ErrorKind::Unsupported, "NotImplemented"),
        (503, "SlowDown", ErrorKind::Unavailable, "SlowDown"),
    ] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let url = stub(move |_| {
            counted.fetch_add(1, SeqCst);
            refusal(status, code)
        });
        let error = connect(&url).await.unwrap_err();
        assert_says(&error, kind, words);
        assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
        assert_eq!(requests.load(SeqCst), 1, "{code}");
    }
}

#[tokio::test]
async fn a_write_that_meets_another_is_a_conflict_and_no_error() {
    let writes = AtomicUsize::new(0);
    let url = stub(move |request| match request {
        _ if request.contains("polylock-probe") => refusal(412, "PreconditionFailed"),
        _ if request.starts_with("get") => refusal(404, "NoSuchKey"),
        // The first attempt to create the object, and the first to replace it.
        _ if [0, 2].contains(&writes.fetch_add(1, SeqCst)) => refusal(409, "ConditionalRequestConflict"),
        _ => (200, String::new()),
    });
    let (backend, claim) = (connect(&url).await.unwrap(), claim("a", LONG));
    let mut grants = Vec::new();
    for _ in 0..3 {
        grants.push(try_acquire(&backend, &claim).await);
    }
    assert!(grants[2].is_some());
}

#[tokio::test]
async fn a_proxy_without_a_route_does_not_say_that_a_lock_is_gone() {
    let url = stub(|request| match request.contains("polylock-probe") {
        true => refusal(412, "PreconditionFailed"),
        false => (404, "404 page not found".into()),
    });
    let (backend, claim) = (connect(&url).await.unwrap(), claim("a", LONG));
    assert_says(&backend.renew(&claim).await.unwrap_err(), ErrorKind::Unavailable, "404");
    assert_says(&backend.release(&claim).await.unwrap_err(), ErrorKind::Unavailable, "404");
}

#[tokio::test]
async fn a_missing_object_that_is_refused_names_the_right_to_list() {
    let url = stub(|request| match request.starts_with("put") {
        true => refusal(412, "PreconditionFailed"),
        false => refusal(403, "AccessDenied"),
    });
    let error = connect(&url).await.unwrap().acquire(&claim("a", LONG)).await.map(drop).unwrap_err();
    assert_says(&error, ErrorKind::Denied, "s3:ListBucket");
}
