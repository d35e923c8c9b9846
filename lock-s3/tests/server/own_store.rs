//! A store that the application has built.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use lock_conformance::{Server, servers::Minio};
use lock_core::backend::{Backend, BackgroundThread, Renewal};
use lock_s3::{
    S3Backend, S3Options,
    object_store::{
        self, ClientOptions, RetryConfig,
        aws::AmazonS3Builder,
        client::{HttpClient, HttpConnector},
    },
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};

use crate::support::{LONG, claim, connect, try_acquire};

/// An ordinary HTTP client, which does not pass on `Date`. object_store's own would need a default rustls provider.
#[derive(Debug)]
struct Plain;

impl HttpConnector for Plain {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
        let tls = ClientConfig::builder_with_provider(ring::default_provider().into());
        let tls =
            tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(RootCertStore::empty());
        let client = reqwest::Client::builder().tls_backend_preconfigured(tls.with_no_client_auth());
        Ok(HttpClient::new(client.no_proxy().build().unwrap()))
    }
}

async fn connect_own(server: &Minio) -> S3Backend {
    let store = AmazonS3Builder::new()
        .with_endpoint(server.endpoint())
        .with_bucket_name(Minio::BUCKET)
        .with_access_key_id(Minio::ACCESS_KEY)
        .with_secret_access_key(Minio::SECRET_KEY)
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_http_connector(Plain);
    let options = S3Options::with_store(Arc::new(store.build().unwrap())).prefix("suite").unwrap();
    S3Backend::connect(options.connect_timeout(LONG)).await.unwrap()
}

#[tokio::test]
async fn a_supplied_store_shares_locks_with_a_url_and_takes_over_from_a_dead_holder() {
    let (server, lease) = (Minio::start().unwrap(), Duration::from_secs(1));
    let holder = connect(&server.url(None)).await.unwrap();
    let first = try_acquire(&holder, &claim("dead", lease)).await.unwrap();
    try_acquire(&holder, &claim("living", LONG)).await.unwrap();
    tokio::time::sleep(lease + holder.guarantees().expiry_lag).await;

    let own = connect_own(&server).await;
    assert!(try_acquire(&own, &claim("living", lease)).await.is_none());
    assert!(try_acquire(&own, &claim("dead", LONG)).await.unwrap().token > first.token);
    assert!(try_acquire(&holder, &claim("dead", LONG)).await.is_none());
}

/// The probe ends with a conflict, after which MinIO closes the connection.
#[tokio::test]
async fn the_first_try_on_a_supplied_store_succeeds() {
    let server = Minio::start().unwrap();
    for number in 0..20 {
        try_acquire(&connect_own(&server).await, &claim(&number.to_string(), LONG)).await.unwrap();
    }
}

#[tokio::test]
async fn a_supplied_store_renews_while_the_applications_runtime_is_blocked() {
    let server = Minio::start().unwrap();
    let (backend, claim) = (connect_own(&server).await, claim("a", LONG));
    try_acquire(&backend, &claim).await.unwrap();
    let (thread, (send, answer)) = (BackgroundThread::shared().unwrap(), mpsc::channel());
    thread.runtime().spawn(async move { send.send(backend.renew(&claim).await) });
    assert!(matches!(answer.recv_timeout(Duration::from_secs(60)), Ok(Ok(Renewal::Kept(_)))));
}
