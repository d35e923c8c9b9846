//! Tests the behaviour that differs on the newest versions of Redis and Valkey.

use lock_conformance::servers::Redis;

use crate::{
    access::check_missing_permissions, server_info::check_findings_about_permissions, support::Server,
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
