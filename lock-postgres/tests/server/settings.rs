//! Tests unusual settings of a role.

use lock_conformance::{
    servers::Postgres,
    support::{TIMEOUT, held_eventually},
};
use lock_core::{
    Locks,
    backend::{Backend, RecordWrite, Written},
    guarantees::{Fault, Promise, Wakeup},
    state::RecordVersion,
};
use lock_postgres::PostgresBackend;
use tokio::{task::JoinSet, time::timeout};

use crate::support::{claim, options};

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_role_do_not_matter() {
    let server = &Postgres::start(&[]).unwrap();
    server.sql("SET password_encryption = md5; CREATE ROLE strange LOGIN PASSWORD 'secret'").unwrap();
    server.sql("GRANT CREATE ON DATABASE locks TO strange").unwrap();
    for setting in [
        "default_transaction_isolation = 'serializable'",
        "synchronous_commit = off",
        "standard_conforming_strings = off",
        "bytea_output = 'escape'",
        "search_path = ''",
        "intervalstyle = 'iso_8601'",
    ] {
        server.sql(&format!("ALTER ROLE strange SET {setting}")).unwrap();
    }
    let connect = || async { PostgresBackend::connect(options(server, "strange", "strange")).await.unwrap() };
    let backends = [connect().await, connect().await];
    let guarantees = backends[0].guarantees();
    assert_eq!(guarantees.wakeup, Wakeup::Push);
    assert!(!guarantees.meets(Promise::Exclusion(Fault::ServerRestart)), "the last commits may be lost");

    let mut tasks = JoinSet::new();
    for backend in backends {
        let locks = Locks::new(backend).unwrap();
        tasks.spawn(async move {
            for _ in 0..50 {
                locks.lock(r"a\'é").unwrap().acquire().await.unwrap().release().await.unwrap();
            }
        });
    }
    timeout(TIMEOUT, tasks.join_all()).await.unwrap();

    let (backend, ours) = (connect().await, claim(r"a\'é"));
    let version = RecordVersion::new(held_eventually(&backend, &ours).await.token, 1);
    let write = RecordWrite::new("", b"\0\\\xff".as_slice(), version);
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
    let record = backend.read_record(&ours.name, "").await.unwrap().unwrap();
    assert_eq!((&*record.value, record.version), (&*write.value, version));
}
