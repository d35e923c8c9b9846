//! Answers that AWS and other stores give, and MinIO does not.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use futures_util::future::join_all;
use lock_core::{ErrorKind, backend::Backend};

use crate::support::{LONG, assert_says, claim, connect, probed, refusal, stub, try_acquire};

#[tokio::test]
async fn a_store_that_ignores_one_of_the_conditions_is_refused() {
    for (honoured, ignored) in [("\nif-match:", "(If-None-Match)"), ("\nif-none-match:", "(If-Match)")] {
        let url = stub(move |request| (if request.contains(honoured) { 412 } else { 200 }, String::new()));
        assert_says(&connect(&url).await.unwrap_err(), ErrorKind::Unsupported, ignored);
    }
}

#[tokio::test]
async fn a_store_that_refuses_a_true_condition_or_ignores_one_without_quotes_is_refused() {
    for (accepted, words) in
        [("get ", "although its If-Match"), ("\nif-match: ", "ignores conditional writes")]
    {
        let url = stub(move |request| {
            let is_accepted = request.starts_with("get ") || request.contains(accepted);
            (if is_accepted && !request.contains("\nif-match: \"") { 200 } else { 412 }, String::new())
        });
        assert_says(&connect(&url).await.unwrap_err(), ErrorKind::Unsupported, words);
    }
}

#[tokio::test]
async fn a_refusal_is_explained_without_its_body_and_retried_only_if_temporary() {
    let cases = [
        (301, "PermanentRedirect", ErrorKind::InvalidInput, "`region`"),
        (400, "AuthorizationHeaderMalformed", ErrorKind::InvalidInput, "`region`"),
        (400, "ExpiredToken", ErrorKind::Denied, "refused the keys (ExpiredToken: no)"),
        (400, "InvalidRequest", ErrorKind::InvalidInput, "InvalidRequest: no"),
        (400, "NotImplemented", ErrorKind::Unsupported, "conditional writes"),
        (400, "RequestTimeout", ErrorKind::Unavailable, "RequestTimeout"),
        (403, "SignatureDoesNotMatch", ErrorKind::Denied, "refused the keys"),
        (429, "TooManyRequests", ErrorKind::Unavailable, "TooManyRequests"),
        (501, "NotImplemented", ErrorKind::Unsupported, "conditional writes"),
        (503, "SlowDown", ErrorKind::Unavailable, "SlowDown"),
    ];
    join_all(cases.map(async |(status, code, kind, words)| {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let url = stub(move |_| {
            counted.fetch_add(1, SeqCst);
            refusal(status, code)
        });
        let error = connect(&url).await.unwrap_err();
        assert_says(&error, kind, words);
        assert!(!format!("{error:?}").contains("s3cr3t"), "{error:?}");
        assert_eq!(requests.load(SeqCst), if error.is_transient() { 6 } else { 1 }, "{code}");
    }))
    .await;
}

#[tokio::test]
async fn a_bucket_that_demands_a_checksum_is_refused_with_the_remedy() {
    let message = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests";
    let url = stub(move |_| (400, format!("<Code>InvalidRequest</Code><Message>{message}</Message>")));
    assert_says(&connect(&url).await.unwrap_err(), ErrorKind::InvalidInput, "AWS_CHECKSUM_ALGORITHM");
}

/// After a 503, the write may still take effect, so the store must report the error instead of silently retrying.
#[tokio::test]
async fn the_write_of_a_lock_is_repeated_only_after_429() {
    for (status, code, is_repeated) in [(429, "TooManyRequests", true), (503, "SlowDown", false)] {
        let writes = AtomicUsize::new(0);
        let url = stub(move |request| {
            probed(request).unwrap_or_else(|| match request {
                _ if request.starts_with("get") => refusal(404, "NoSuchKey"),
                // Refuse the second write, which is the grant that follows the creation of the object.
                _ if writes.fetch_add(1, SeqCst) == 1 => refusal(status, code),
                _ => (200, String::new()),
            })
        });
        let attempt = connect(&url).await.unwrap().acquire(&claim("a", LONG)).await;
        assert_eq!(attempt.is_ok(), is_repeated, "{attempt:?}");
    }
}

#[tokio::test]
async fn a_write_that_meets_another_is_a_conflict_and_no_error() {
    let writes = AtomicUsize::new(0);
    let url = stub(move |request| {
        probed(request).unwrap_or_else(|| match request {
            _ if request.starts_with("get") => refusal(404, "NoSuchKey"),
            // Refuse the first attempt to create the object, and the first attempt to replace it.
            _ if [0, 2].contains(&writes.fetch_add(1, SeqCst)) => refusal(409, "ConditionalRequestConflict"),
            _ => (200, String::new()),
        })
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
    let url = stub(|request| probed(request).unwrap_or_else(|| (404, "404 page not found".into())));
    let (backend, claim) = (connect(&url).await.unwrap(), claim("a", LONG));
    assert_says(&backend.renew(&claim).await.unwrap_err(), ErrorKind::Unavailable, "404");
    assert_says(&backend.release(&claim).await.unwrap_err(), ErrorKind::Unavailable, "404");
}

#[tokio::test]
async fn a_denied_read_of_a_missing_object_names_the_list_permission() {
    let url = stub(|request| probed(request).unwrap_or_else(|| refusal(403, "AccessDenied")));
    let error = connect(&url).await.unwrap().acquire(&claim("a", LONG)).await.map(drop).unwrap_err();
    assert_says(&error, ErrorKind::Denied, "s3:ListBucket");
}

#[tokio::test]
async fn an_explicit_deny_is_told_from_a_missing_grant() {
    let denied = "User: a is not authorized to perform: s3:PutObject on resource: b";
    for (message, expected) in [
        (format!("{denied} with an explicit deny in a resource-based policy"), [false, true]),
        (format!("{denied} because no identity-based policy allows the s3:PutObject action"), [true, false]),
        ("Access Denied.".into(), [true, true]),
    ] {
        let url = stub(move |_| (403, format!("<Code>AccessDenied</Code><Message>{message}</Message>")));
        let error = connect(&url).await.unwrap_err().to_string();
        let advice = ["grant s3:PutObject", "AWS_SERVER_SIDE_ENCRYPTION=AES256"];
        assert_eq!(advice.map(|words| error.contains(words)), expected, "{error}");
    }
}
