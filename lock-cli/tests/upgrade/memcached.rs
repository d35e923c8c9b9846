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
        version::{Version, test_each_release},
    };

    test_each_release!(runs_beside_this_version, v0_1_1);

    fn runs_beside_this_version(release: Version) {
        let server = Memcached::start().unwrap();
        check_locks(release, &[server.url(None), server.url(None) + "?prefix=app:"]);
    }
}
