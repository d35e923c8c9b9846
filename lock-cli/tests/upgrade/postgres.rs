//! A sample is a dump of the schema, with its functions and rows.

use lock_conformance::{Server, servers::Postgres};

use crate::{
    sample::{Sample, check_job},
    side_by_side::check_sharing,
};

#[test]
fn the_schema_of_0_1_1_opens() {
    let (sample, server) = (Sample::read("0.1.1/postgres.sql"), Postgres::start(&[]).unwrap());
    server.sql(&format!("SET ROLE locks;\n{}", sample.text())).unwrap();
    let refresh = "UPDATE polylock.locks SET deadline = now() + interval '1 hour' WHERE name = 'backup';
                   UPDATE polylock.queue SET deadline = 'epoch';
                   UPDATE polylock.records SET written = now()";
    server.sql(refresh).unwrap();
    let url = server.url(None) + "&connect_timeout=30s";
    sample.check_locks(&url, || drop(server.sql("UPDATE polylock.locks SET deadline = 'epoch'").unwrap()));
    check_job(&url);
    check_sharing(&url);
}

mod full {
    use super::*;
    use crate::{
        lock::Lock,
        sample::FREE,
        side_by_side::{check_jobs, check_locks, check_readers},
        version::V0_1_1,
    };

    #[test]
    fn v0_1_1_runs_beside_this_version() {
        let server = Postgres::start(&["max_connections=300"]).unwrap();
        let urls = ["", "&schema=other"].map(|schema| server.url(None) + "&connect_timeout=30s" + schema);
        check_locks(V0_1_1, &urls);
        check_jobs(V0_1_1, &urls);
    }

    #[test]
    fn a_writer_of_0_1_1_takes_turns_with_readers() {
        let server = Postgres::start(&[]).unwrap();
        let url = server.url(None) + "&connect_timeout=30s";
        Lock::new(&url, FREE).take(V0_1_1);
        check_readers(V0_1_1, &url);
    }
}
