//! A row of a sample is a key and its value. Only a lock that is held has an item.

use lock_conformance::{Server, servers::Memcached};

use crate::sample::Sample;

#[test]
fn the_items_of_0_1_1_open() {
    let (sample, server) = (Sample::read("0.1.1/memcached.txt"), Memcached::start().unwrap());
    for row in sample.rows() {
        let set = format!("set {} 0 3600 {}\r\n{}", row[0], row[1].len(), row[1]);
        assert_eq!(server.command(&[&set]).unwrap(), "STORED");
    }
    sample.check_locks(&server.url(None), || drop(server.command(&["delete", "polylock:backup"]).unwrap()));
}

mod full {
    use super::*;
    use crate::{
        side_by_side::check_locks,
        version::{V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5},
    };

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_1_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(V0_1_1, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_2_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(V0_1_2, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_3_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(V0_1_3, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_4_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(V0_1_4, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_5_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(V0_1_5, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }
}
