//! Tests how many requests a lock costs.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use lock_conformance::{relay::Relay, servers::Postgres, support::held};
use lock_core::backend::{Backend, Release};
use lock_postgres::PostgresBackend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{claim, options};

#[tokio::test(flavor = "multi_thread")]
async fn an_uncontended_acquire_and_its_release_are_two_requests() {
    let server = &Postgres::start(&[]).unwrap();
    let requests = Arc::new(AtomicU32::new(0));
    let counter = requests.clone();
    let relay = Relay::through(server.address().to_string(), move |mut client, mut server| {
        let counter = counter.clone();
        async move {
            let mut bytes = vec![0; 4096];
            loop {
                let length = client.read(&mut bytes).await?;
                if length == 0 {
                    return server.shutdown().await;
                }
                counter.fetch_add(1, SeqCst);
                server.write_all(&bytes[..length]).await?;
            }
        }
    })
    .await;
    let port = relay.address.rsplit(':').next().unwrap().parse().unwrap();
    let backend = PostgresBackend::connect(options(server, "locks", "cost").port(port)).await.unwrap();
    for _ in 0..2 {
        let (ours, before) = (claim("a"), requests.load(SeqCst));
        held(&backend, &ours).await;
        assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
        assert_eq!(requests.load(SeqCst) - before, 2);
    }
}
