//! Renewals of many locks share requests, but succeed or fail independently.

use std::{
    collections::HashSet,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::{join, join_all};
use lock_core::backend::{Backend, Claim, Renewal, Shares};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
};

use crate::support::{Relay, Server, claim_for, connect, held, soon};

const CLAIMS: u64 = 40;
const LEASE: Duration = Duration::from_secs(500);

/// Acquires the locks `n0`, `n1` and so on. The first five claims are readers.
async fn hold_many(backend: &impl Backend) -> Vec<Claim> {
    let mut claims = Vec::new();
    for number in 0..CLAIMS {
        let mut claim = claim_for(&format!("n{number}"), LEASE);
        claim.shares = if number < 5 { Shares::ONE } else { Shares::ALL };
        held(backend, &claim).await;
        claims.push(claim);
    }
    claims
}

/// Renews all claims at once, and lists those that were not kept.
async fn not_kept(backend: &impl Backend, claims: &[Claim]) -> Vec<String> {
    let renewals = join_all(claims.iter().map(|claim| backend.renew(claim))).await;
    let others = claims.iter().zip(renewals).filter(|(_, renewal)| !matches!(renewal, Ok(Renewal::Kept(_))));
    others.map(|(claim, renewal)| format!("{} {renewal:?}", claim.name)).collect()
}

async fn lease_of(server: &Server, name: &str) -> i64 {
    server.admin().await.get(format!("polylock/{name}/uncontended"), None).await.unwrap().kvs()[0].lease()
}

#[tokio::test]
async fn renewals_share_streams_and_reads_within_the_limit_of_the_server() {
    for limit in ["--max-txn-ops=128", "--max-txn-ops=10"] {
        let server = Server::start(&[limit]);
        let backend = server.backend().await;
        let claims = hold_many(&backend).await;
        let requests = || server.metric("grpc_server_started_total", &[]);
        // Repeat until five rounds in a row use batches. On a busy machine, a late answer can pause batching for a
        // second.
        let (mut rounds, mut batched_in_a_row) = (0, 0);
        while batched_in_a_row < 5 {
            assert!(rounds < 200, "{limit}: the renewals do not stay in batches");
            let before = requests();
            assert_eq!(not_kept(&backend, &claims).await, [""; 0]);
            // Fewer requests than claims prove batching, because an individual renewal needs two requests.
            batched_in_a_row = if requests() - before < CLAIMS { batched_in_a_row + 1 } else { 0 };
            rounds += 1;
        }
        assert!(server.messages_of("LeaseKeepAlive") >= rounds * CLAIMS);
    }
}

#[tokio::test]
async fn each_claim_in_a_batch_learns_its_own_fate() {
    let server = Server::start(&[]);
    let (backend, other, mut admin) = (server.backend().await, server.backend().await, server.admin().await);
    let claims = hold_many(&backend).await;
    admin.lease_revoke(lease_of(&server, "n10").await).await.unwrap();
    for name in ["n15", "n20"] {
        admin.delete(format!("polylock/{name}/uncontended"), None).await.unwrap();
    }
    held(&other, &claim_for("n20", LEASE)).await;
    assert!(other.evict(&claims[25].name, claims[25].owner).await.unwrap());
    let expected = ["n10 Ok(Lost)", "n15 Ok(Lost)", "n20 Ok(Lost)", "n25 Ok(Evicted)"];
    assert_eq!(not_kept(&backend, &claims).await, expected);
}

#[tokio::test]
async fn a_keep_alive_that_hangs_is_not_confirmed_and_costs_no_other_lock() {
    let (server, stalled) = (Server::start(&[]), Arc::new(OnceLock::new()));
    let pattern = stalled.clone();
    let relay = Relay::through(server.address(), move |from, to| stall(from, to, pattern.clone())).await;
    let backend = connect(&format!("etcd://{}?connect_timeout=1m", relay.address)).await.unwrap();
    let mut claims = hold_many(&backend).await;
    let (slow, mut id) = (claims.remove(20), Vec::new());
    prost::encoding::encode_varint(lease_of(&server, "n20").await.cast_unsigned(), &mut id);
    stalled.set(id).unwrap();
    // The order of polling puts the slow claim into the middle of a batch.
    let (earlier, later) = claims.split_at(20);
    let behind_the_slow_one = async {
        tokio::select! {
            biased;
            renewal = backend.renew(&slow) => panic!("the server never got this keep-alive: {renewal:?}"),
            others = not_kept(&backend, later) => others,
        }
    };
    let others = soon("the other renewals", join(not_kept(&backend, earlier), behind_the_slow_one)).await;
    assert_eq!(others, (vec![], vec![]));
}

/// Forwards HTTP/2 frames. Once the data of a stream contains `pattern`, it withholds that stream's data.
async fn stall(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    pattern: Arc<OnceLock<Vec<u8>>>,
) -> io::Result<()> {
    let (mut preface, mut header, mut stalled) = ([0; 24], [0; 9], HashSet::new());
    to.as_ref().set_nodelay(true)?;
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        from.read_exact(&mut header).await?;
        let [high, middle, low, kind, _flags, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        from.read_exact(&mut payload).await?;
        if pattern.get().is_some_and(|pattern| payload.windows(pattern.len()).any(|part| part == pattern)) {
            stalled.insert(stream);
        }
        let is_data = kind == 0;
        if !is_data || !stalled.contains(&stream) {
            to.write_all(&[&header[..], &payload].concat()).await?;
        }
    }
}
