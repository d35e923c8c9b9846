//! Records, the status of locks, and eviction: which nodes they use, and which permissions they need.

use std::time::Duration;

use lock_conformance::logs::Log;
use lock_core::{
    ErrorKind, FencingToken,
    backend::{Backend, Claim, Owner, RecordWrite, Release, Renewal, Written},
    state::{Record, RecordVersion},
};
use lock_zookeeper::ZookeeperBackend;
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Permission};

use crate::support::{Ensemble, claim, held, long_claim, name};

/// Writes a record for a claim that holds the lock under this token. Returns its version.
async fn write(backend: &ZookeeperBackend, claim: &Claim, token: u64, number: u32) -> RecordVersion {
    let version = RecordVersion::new(FencingToken::new(token), number);
    let write = RecordWrite::new("", *b"line 5000", version);
    assert_eq!(backend.write_record(claim, &write).await.unwrap(), Written::Written);
    version
}

/// Returns the paths of all records.
pub(crate) async fn records(admin: &Client) -> Vec<String> {
    let mut records = Vec::new();
    for parent in admin.list_children("/locks/%records").await.unwrap() {
        let parent = format!("/locks/%records/{parent}");
        let children = admin.list_children(&parent).await.unwrap();
        records.extend(children.iter().map(|child| format!("{parent}/{child}")));
    }
    records.sort();
    records
}

#[tokio::test]
async fn a_record_is_a_persistent_node_that_is_not_in_the_queue() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let ours = claim("orders/42");
    let token = held(&backend, &ours).await.token.value();
    let version = write(&backend, &ours, token, 1).await;
    assert_eq!(admin.list_children("/locks/orders%2F42").await.unwrap().len(), 1);
    let [record] = &records(&admin).await[..] else { panic!("not one record") };
    assert!(record.ends_with("/orders%2F42"), "{record}");
    let (data, stat) = admin.get_data(record).await.unwrap();
    assert_eq!((data, stat.ephemeral_owner), (format!("1 {version} line 5000").into_bytes(), 0));
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
}

/// The data of the nodes does not affect who holds the lock.
#[tokio::test]
async fn data_of_an_unknown_format_is_refused() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    let ours = claim("a");
    let token = held(&backend, &ours).await.token.value();
    let version = write(&backend, &ours, token, 1).await;
    let node = format!("/locks/a/{}", admin.list_children("/locks/a").await.unwrap()[0]);
    for path in [&node, &records(&admin).await[0]] {
        admin.set_data(path, b"2 7.1 x", None).await.unwrap();
    }
    for answer in [
        backend.status(&ours.name).await.map(drop),
        backend.evict(&ours.name, ours.owner).await.map(drop),
        backend.read_record(&ours.name, "").await.map(drop),
        backend.write_record(&ours, &RecordWrite::new("", *b"x", version)).await.map(drop),
    ] {
        assert_eq!(answer.map_err(|error| error.kind()), Err(ErrorKind::ForeignData));
    }
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
}

/// Expired records are deleted when another record is created below the same parent.
#[tokio::test]
async fn only_records_that_are_older_than_their_lifetime_are_deleted() {
    let server = Ensemble::start(1);
    let (backend, admin) = (server.backend().await, server.admin().await);
    // The lease is longer than the server needs to restart.
    let ours = Claim::new(name("a"), Owner::random().unwrap(), Duration::from_secs(300));
    let token = held(&backend, &ours).await.token.value();
    write(&backend, &ours, token, 1).await;
    let record = records(&admin).await.remove(0);
    let parent = record.strip_suffix("/a").unwrap();
    let lifetime = i64::try_from(Record::LIFETIME.as_millis()).unwrap();
    let hour = 3_600_000;
    let [old, recent] = &["old", "recent"].map(|node| format!("{parent}/{node}"));
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    admin.create(old, b"", &persistent).await.unwrap();
    let now = admin.create(recent, b"", &persistent).await.unwrap().0.mtime;
    server.set_stats(&[(old, "mtime", now - lifetime - hour), (recent, "mtime", now - lifetime + hour)]);
    let admin = server.admin().await;
    // Overwriting an existing record does not delete expired records.
    write(&backend, &ours, token, 2).await;
    assert_eq!(records(&admin).await, [&*record, old, recent]);
    admin.delete(&record, None).await.unwrap();
    write(&backend, &ours, token, 3).await;
    assert_eq!(records(&admin).await, [&*record, recent]);
}

#[tokio::test]
async fn the_documented_permissions_are_enough() {
    let server = Ensemble::start(1);
    let admin = server.admin().await;
    admin.mkdir("/locks", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    admin.auth("digest", b"me:s3cr3t").await.unwrap();
    let allow = async |permission: Permission| {
        let acls = [Acl::new(permission, AuthId::authed()), Acl::new(Permission::ADMIN, AuthId::anyone())];
        admin.set_acl("/locks", &acls, None).await.unwrap();
    };
    allow(Permission::CREATE).await;
    let backend = ZookeeperBackend::connect(server.options().user("me").password("s3cr3t")).await.unwrap();
    let ours = claim("a");
    let token = held(&backend, &ours).await.token.value();
    write(&backend, &ours, token, 1).await;
    assert!(backend.read_record(&ours.name, "").await.unwrap().unwrap().writer_holds);
    assert!(backend.evict(&ours.name, ours.owner).await.unwrap());
    assert!(backend.status(&ours.name).await.unwrap().holders[0].evicted);
    assert_eq!(backend.renew(&ours).await.unwrap(), Renewal::Evicted);
    assert_eq!(backend.names("").await.unwrap_err().kind(), ErrorKind::Denied);
    allow(Permission::CREATE | Permission::READ).await;
    assert_eq!(backend.names("").await.unwrap(), [name("a")]);

    // Another user sees no locks, and no records.
    let other = Acl::new(Permission::CREATE | Permission::READ, AuthId::anyone());
    admin.set_acl("/locks", &[other], None).await.unwrap();
    let other = server.backend().await;
    let (log, _logging) = Log::start();
    assert_eq!(other.names("").await.unwrap(), []);
    assert!(log.text().contains("locks that this user may not read hidden=1"), "{}", log.text());
    for answer in
        [other.status(&ours.name).await.map(drop), other.read_record(&ours.name, "").await.map(drop)]
    {
        assert_eq!(answer.map_err(|error| error.kind()), Err(ErrorKind::Denied));
    }
}

/// Neither user can access the other's records. Both can access the records' parents, and nobody else can.
#[tokio::test]
async fn two_users_share_a_path() {
    let server = Ensemble::start(1);
    let admin = server.admin().await;
    for user in ["shop:pw", "billing:pw"] {
        admin.auth("digest", user.as_bytes()).await.unwrap();
    }
    admin.mkdir("/locks", &CreateMode::Persistent.with_acls(Acls::creator_all())).await.unwrap();
    let options = |user| server.options().user(user).password("pw");
    let shop = ZookeeperBackend::connect(options("shop")).await.unwrap();
    let billing = ZookeeperBackend::connect(options("billing")).await.unwrap();
    // The records of the first two locks have the same parent.
    for (backend, lock) in [(&shop, "a"), (&billing, "a259"), (&billing, "b")] {
        let ours = long_claim(lock);
        write(backend, &ours, held(backend, &ours).await.token.value(), 1).await;
    }
    assert_eq!(admin.list_children("/locks/%records").await.unwrap().len(), 2);
    assert_eq!(billing.read_record(&name("a"), "").await.unwrap_err().kind(), ErrorKind::Denied);
    let stranger = server.admin().await.list_children("/locks/%records").await;
    assert_eq!(stranger, Err(zookeeper_client::Error::NoAuth));

    for user in ["shop", "billing"] {
        ZookeeperBackend::connect(options(user).root(&format!("/teams/{user}")).unwrap()).await.unwrap();
    }
}
