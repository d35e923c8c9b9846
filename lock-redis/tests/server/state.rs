//! What records, eviction and status read and write on the server.

use std::time::Duration;

use lock_core::{
    ErrorKind, FencingToken,
    backend::{Backend, Claim, Owner, RecordWrite, Release, Renewal, Shares, Written},
    state::RecordVersion,
};

use crate::support::{Server, ask, busy, claim, expiry, held, name};

fn write(token: FencingToken, number: u32) -> RecordWrite {
    RecordWrite::new("", b"done".as_slice(), RecordVersion::new(token, number))
}

#[tokio::test]
async fn a_record_is_readable_and_kept_for_a_hundred_days_after_the_last_write() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin());
    let claim = claim("orders/42");
    let token = held(&backend, &claim).await.token;
    const KEY: &str = "polylock:{orders/42}:record";
    for number in 1..3 {
        assert_eq!(backend.write_record(&claim, &write(token, number)).await.unwrap(), Written::Written);
        assert_eq!(ask::<String>(&mut admin, &format!("GET {KEY}")), format!("1:{token}.{number}:done"));
        const DAYS: i64 = 100 * 24 * 60 * 60;
        let left: i64 = ask(&mut admin, &format!("TTL {KEY}"));
        assert!((DAYS - 60..=DAYS).contains(&left), "{left}");
        ask::<i64>(&mut admin, &format!("EXPIRE {KEY} 1000"));
    }
}

#[tokio::test]
async fn a_record_in_an_unknown_format_is_refused_and_not_changed() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin());
    let claim = claim("a");
    let token = held(&backend, &claim).await.token;
    for command in
        ["SET polylock:{a}:record 2:1.1:x", "SET polylock:{a}:record x", "RPUSH polylock:{a}:record x"]
    {
        ask::<i64>(&mut admin, "DEL polylock:{a}:record");
        ask::<redis::Value>(&mut admin, command);
        let before: Vec<u8> = ask(&mut admin, "DUMP polylock:{a}:record");
        let read = backend.read_record(&claim.name, "").await.unwrap_err();
        let written = backend.write_record(&claim, &write(token, 1)).await.unwrap_err();
        for error in [read, written] {
            assert_eq!(error.kind(), ErrorKind::ForeignData, "{command}: {error}");
        }
        assert_eq!(ask::<Vec<u8>>(&mut admin, "DUMP polylock:{a}:record"), before, "{command}");
    }
}

#[tokio::test]
async fn an_evicted_lock_is_marked_and_expires_with_its_lease() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin());
    let (holder, next) = (claim("a"), claim("a"));
    let grant = held(&backend, &holder).await;
    busy(&backend, &next).await;
    for _ in 0..2 {
        assert!(backend.evict(&holder.name, holder.owner).await.unwrap());
        let value: String = ask(&mut admin, "GET polylock:{a}");
        assert_eq!(value, format!("{}:{}:test evicted", holder.owner.to_hex(), grant.token));
    }
    let left = Duration::from_millis(ask(&mut admin, "PTTL polylock:{a}"));
    assert!(left <= holder.lease && expiry(left) >= grant.lease.end(), "{left:?}");
    ask::<i64>(&mut admin, "PEXPIRE polylock:{a} 30000");
    assert_eq!(backend.renew(&holder).await.unwrap(), Renewal::Evicted);
    assert!(ask::<i64>(&mut admin, "PTTL polylock:{a}") <= 30_000, "an evicted lock was renewed");
    // Other claims still find the lock busy after the eviction.
    busy(&backend, &next).await;
    assert_eq!(held(&backend, &holder).await.token, grant.token);
    assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
    held(&backend, &next).await;
    let value: String = ask(&mut admin, "GET polylock:{a}");
    assert!(value.ends_with(":test"), "{value}");
}

#[tokio::test]
async fn a_full_server_evicts_holders_and_replaces_records() {
    let server = Server::start(&["--maxmemory-policy", "noeviction"]);
    let backend = server.backend().await;
    let (writer, reader) = (claim("a"), claim("b").sharing(Shares::ONE));
    let token = held(&backend, &writer).await.token;
    held(&backend, &reader).await;
    backend.write_record(&writer, &write(token, 1)).await.unwrap();
    server.ask::<()>("CONFIG SET maxmemory 1");
    assert_eq!(backend.write_record(&writer, &write(token, 2)).await.unwrap(), Written::Written);
    for holder in [writer, reader] {
        assert!(backend.evict(&holder.name, holder.owner).await.unwrap());
        assert_eq!(backend.renew(&holder).await.unwrap(), Renewal::Evicted);
    }
}

#[tokio::test]
async fn the_status_has_no_expired_claims_and_changes_nothing() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin());
    held(&backend, &claim("a")).await;
    let dead = Claim::new(name("a"), Owner::random().unwrap(), Duration::from_millis(50)).queued(true);
    let alive = claim("a");
    busy(&backend, &dead).await;
    busy(&backend, &alive).await;
    tokio::time::sleep(Duration::from_millis(60)).await;
    // An operator deletes the lock. The first waiter stays in the queue until it asks for the lock again.
    ask::<i64>(&mut admin, "DEL polylock:{a}");
    for _ in 0..2 {
        let status = backend.status(&alive.name).await.unwrap();
        assert!(status.holders.is_empty());
        let [waiting] = &status.waiting[..] else { panic!("{status:?}") };
        assert_eq!((waiting.owner, &*waiting.label), (Some(alive.owner), "test"));
        assert!(waiting.remaining.unwrap() <= alive.lease + Duration::from_millis(2), "{waiting:?}");
        assert!(waiting.since.unwrap().elapsed().unwrap() < alive.lease, "{waiting:?}");
    }
    assert_eq!(backend.names("").await.unwrap(), [name("a")]);
}

#[tokio::test]
async fn the_status_of_a_key_that_is_not_a_lock_is_an_error() {
    let server = Server::start(&[]);
    let (backend, mut admin) = (server.backend().await, server.admin());
    for command in [
        "SET polylock:{a} mine PX 60000",
        "SET polylock:{a} 1:2:worker-7 PX 60000",
        "SET polylock:{a} 00010203040506070809000102030405:7:x",
        "RPUSH polylock:{a} mine",
    ] {
        ask::<()>(&mut admin, "FLUSHALL");
        ask::<redis::Value>(&mut admin, command);
        let error = backend.status(&name("a")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ForeignData, "{command}: {error}");
    }
}
