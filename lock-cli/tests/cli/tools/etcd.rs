use lock_conformance::servers::Etcd;

use super::{BENCH, CHECK, SHORT_SUITE, expect, page};

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_documented_permissions_are_enough() {
    let (server, readme) =
        (Etcd::start_with("etcd", 1, &["--bcrypt-cost=4"]).unwrap(), page("lock-etcd/README.md"));
    let grants = readme
        .lines()
        .filter_map(|line| line.strip_prefix("etcdctl "))
        .filter(|line| line.contains(" locks"));
    let users = ["user add root:secret", "user grant-role root root", "user add locks:secret"];
    for line in users.into_iter().chain(grants).chain(["auth enable"]) {
        let output = server.etcdctl().args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let url = format!("etcd://locks:secret@{}", server.address());
    expect(SHORT_SUITE, &url, 0, &[]);
    let said = expect(&format!("{BENCH} --peers"), &url, 0, &["lock()"]);
    assert!(!said.contains("could not"), "{said}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_risk_of_a_frozen_leader_is_stated_and_fails_nothing() {
    let server = Etcd::start().unwrap();
    for line in [CHECK, "guarantees URL --require exclusion:failover"] {
        expect(line, &format!("etcd://{}", server.address()), 0, &["leader freezes", "with fencing tokens"]);
    }
}
