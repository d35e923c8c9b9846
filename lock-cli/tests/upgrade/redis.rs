//! A row of a sample is a command that writes a key.

use lock_conformance::{Server, servers::Redis};

use crate::{
    lock::Lock,
    sample::{HELD, Sample, check_job},
    version::Version::Current,
};

#[test]
fn the_keys_of_e7c0c12_open() {
    opens("0.1.0/redis.txt");
}

#[test]
fn the_keys_of_c24c0ef_open() {
    check_job(&opens("0.1.1/redis.txt").url(None));
}

#[test]
fn a_list_of_another_program_is_not_taken_for_an_old_queue() {
    let server = Redis::start(&[]).unwrap();
    server.command(&["RPUSH", "polylock:{backup}:queue", "mine"]).unwrap();
    Lock::new(&server.url(None), HELD).refusal(Current);
    assert!(server.command(&["LINDEX", "polylock:{backup}:queue", "0"]).unwrap().contains("mine"));
}

fn opens(file: &str) -> Redis {
    let (sample, server) = (Sample::read(file), Redis::start(&[]).unwrap());
    for row in sample.rows() {
        server.command(&row).unwrap();
    }
    sample.check_locks(&server.url(None), || drop(server.command(&["DEL", "polylock:{backup}"]).unwrap()));
    server
}

mod full {
    use super::*;
    use crate::{
        side_by_side::{check_jobs, check_locks, check_periods, excludes, follows},
        version::{C24C0EF, E7C0C12},
    };

    #[test]
    fn c24c0ef_runs_beside_this_version() {
        let server = Redis::start(&[]).unwrap();
        check_locks(C24C0EF, &urls(&server));
        check_jobs(C24C0EF, &urls(&server));
    }

    #[test]
    fn c24c0ef_shares_periods_with_this_version_in_every_time_zone() {
        check_periods(C24C0EF, &Redis::start(&[]).unwrap().url(None));
    }

    #[test]
    fn this_version_follows_e7c0c12() {
        let server = Redis::start(&[]).unwrap();
        for url in urls(&server) {
            follows(&url, E7C0C12, Current);
            excludes(&url, E7C0C12, Current);
        }
    }

    fn urls(server: &Redis) -> [String; 2] {
        [server.url(None), server.url(None) + "/3?prefix=app:"]
    }
}
