//! A row of a sample is a key and its value, the oldest key first.

use lock_conformance::{Server, servers::Etcd};

use crate::sample::{Sample, check_job};

#[test]
fn the_keys_of_0_1_0_open() {
    opens("0.1.0/etcd.txt");
}

#[test]
fn the_keys_of_0_1_1_open() {
    check_job(&url(&opens("0.1.1/etcd.txt"), ""));
}

fn opens(file: &str) -> Etcd {
    let (sample, server) = (Sample::read(file), Etcd::start().unwrap());
    // Tokens are revisions, so advance this server to the revision of the server that produced the sample.
    for _ in 0..sample.largest_token() {
        server.command(&["put", "other", "value"]).unwrap();
    }
    let granted = server.command(&["lease", "grant", "3600"]).unwrap();
    let lease = granted.split(' ').nth(1).unwrap();
    for row in sample.rows() {
        let lease = if row[0].contains("/%record/") { "0" } else { lease };
        server.command(&["put", "--lease", lease, row[0], row[1]]).unwrap();
    }
    sample.check_locks(&url(&server, ""), || drop(server.command(&["lease", "revoke", lease]).unwrap()));
    server
}

fn url(server: &Etcd, prefix: &str) -> String {
    format!("{}{prefix}?connect_timeout=30s", server.url(None))
}

mod full {
    use super::*;
    use crate::{
        side_by_side::{check_everything, excludes, follows},
        version::{
            V0_1_0,
            Version::{self, Current},
            test_each_release,
        },
    };

    test_each_release!(runs_beside_this_version, v0_1_1);

    fn runs_beside_this_version(release: Version) {
        let server = Etcd::start().unwrap();
        check_everything(release, &[url(&server, ""), url(&server, "/app/locks")]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn this_version_follows_0_1_0() {
        let server = Etcd::start().unwrap();
        follows(&url(&server, ""), V0_1_0, Current);
        excludes(&url(&server, ""), V0_1_0, Current);
        // With a prefix, 0.1.0 and this version use different keys, and do not exclude each other.
        follows(&url(&server, "/app/locks"), V0_1_0, Current);
    }
}
