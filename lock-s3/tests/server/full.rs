use futures_util::future::join_all;
use lock_conformance::{
    Server,
    servers::{Garage, Minio},
};
use lock_core::{ErrorKind, backend::Backend};

use crate::support::{LONG, assert_says, claim, connect, try_acquire};

#[tokio::test]
async fn garage_is_refused() {
    let server = Garage::start().unwrap();
    assert_says(
        &connect(&server.url(None)).await.unwrap_err(),
        ErrorKind::Unsupported,
        "ignores conditional writes",
    );
}

/// Every other round is for a lock that has no object yet.
#[tokio::test]
async fn of_twenty_clients_that_start_together_one_wins() {
    let server = Minio::start().unwrap();
    let url = server.url(None);
    let clients = join_all((0..20).map(|_| async { connect(&url).await.unwrap() })).await;
    for round in 0..100 {
        let name = format!("lock-{}", round / 2);
        let tries = clients.iter().map(async |client| {
            let claim = claim(&name, LONG);
            try_acquire(client, &claim).await.map(|_| (client, claim))
        });
        let winners: Vec<_> = join_all(tries).await.into_iter().flatten().collect();
        assert_eq!(winners.len(), 1, "round {round}");
        winners[0].0.release(&winners[0].1).await.unwrap();
    }
}
