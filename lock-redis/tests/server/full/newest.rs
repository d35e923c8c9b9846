//! Tests the behaviour that differs on the newest versions of Redis and Valkey.

use lock_conformance::servers::Redis;

use crate::{
    access::{check_missing_permissions, recommended_url},
    server_info::check_findings_about_permissions,
    support::{Server, claim, connect, free_port, held, until},
};

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_missing_permission_is_a_permanent_error() {
    for variable in ["POLYLOCK_NEWEST_REDIS", "POLYLOCK_NEWEST_VALKEY"] {
        check_missing_permissions(&Server::of(Redis::start_named_by(variable, &[]).unwrap())).await;
    }
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn each_missing_permission_is_named_with_the_command_that_grants_it() {
    for variable in ["POLYLOCK_NEWEST_REDIS", "POLYLOCK_NEWEST_VALKEY"] {
        check_findings_about_permissions(&Server::of(
            Redis::start_named_by(variable, Redis::DURABLE).unwrap(),
        ))
        .await;
    }
}

/// Valkey 9 lets a client select a database on the node of a cluster.
#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn the_url_that_is_recommended_for_a_database_in_a_cluster_works() {
    let bus = free_port().to_string();
    let settings = ["--cluster-enabled", "yes", "--cluster-port", &bus, "--cluster-databases", "2"];
    let node = Server::of(Redis::start_named_by("POLYLOCK_NEWEST_VALKEY", &settings).unwrap());
    node.ask::<()>("CLUSTER ADDSLOTSRANGE 0 16383");
    until("the node serves all slots", || node.ask::<String>("CLUSTER INFO").contains("cluster_state:ok"))
        .await;
    for (name, database) in [("a", "/1?"), ("b", "?db=1&"), ("c", "?virtual_host=1&")] {
        let url = format!("redis://127.0.0.1:{}{database}connect_timeout=30", node.port);
        let (error, recommended) = recommended_url(&url).await;
        assert!(error.contains("`prefix`") && recommended.ends_with("?connect_timeout=30"), "{error}");
        held(&connect(&recommended).await.unwrap(), &claim(name)).await;
    }
}
