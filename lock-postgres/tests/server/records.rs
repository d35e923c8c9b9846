//! Tests the table of records.

use lock_conformance::{servers::Postgres, support::held};
use lock_core::{
    ErrorKind,
    backend::{Backend, RecordWrite, Written},
    state::RecordVersion,
};

use crate::support::{backend, claim};

#[tokio::test(flavor = "multi_thread")]
async fn a_record_of_an_unknown_format_is_refused_and_not_changed() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, ours) = (backend(server, "records").await, claim("a"));
    let version = RecordVersion::new(held(&backend, &ours).await.token, 1);
    let mut write = RecordWrite::new("", b"old".as_slice(), version);
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
    server.sql("UPDATE records.records SET format = 2").unwrap();
    write.version.write += 1;
    write.value = b"new".as_slice().into();
    let read = backend.read_record(&ours.name, "").await.map(drop).unwrap_err();
    let write = backend.write_record(&ours, &write).await.map(drop).unwrap_err();
    for error in [read, write] {
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::ForeignData, false), "{error}");
    }
    let row =
        server.sql("SELECT format, write_number, encode(value, 'escape') FROM records.records").unwrap();
    assert_eq!(row, "2\t1\told\n");
}
