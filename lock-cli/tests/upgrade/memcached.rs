//! A row of a sample is a key and its value. Only a lock that is held has an item.

use lock_conformance::{Server, servers::Memcached};

use crate::sample::{COMPLETE, Sample};

#[test]
fn the_items_of_all_releases_open() {
    opens("0.1.1");
    COMPLETE.into_iter().for_each(opens);
}

fn opens(release: &str) {
    let (sample, server) = (Sample::read(&format!("{release}/memcached.txt")), Memcached::start().unwrap());
    for row in sample.rows() {
        let set = format!("set {} 0 3600 {}\r\n{}", row[0], row[1].len(), row[1]);
        assert_eq!(server.command(&[&set]).unwrap(), "STORED");
    }
    sample.check_locks(&server.url(None), || drop(server.command(&["delete", "polylock:backup"]).unwrap()));
}

mod full {
    use super::*;
    use crate::side_by_side::check_locks;

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn the_last_release_runs_beside_this_version() {
        let server = Memcached::start().unwrap();
        check_locks(&[server.url(None), server.url(None) + "?prefix=app:"]);
    }
}
