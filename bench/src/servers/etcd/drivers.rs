//! The contenders on etcd: polylock's requests, a put and a delete without a queue, and the server's Lock call.

use std::sync::Arc;

use async_trait::async_trait;
use etcd_client::{
    Client as Driver, Compare, CompareOp, GetOptions, KvClient, LockOptions, PutOptions, SortOrder,
    SortTarget, Txn, TxnOp,
};
use polylock::{Name, backend::Owner};

use super::probe::dial;
use crate::{
    contender::{
        Client, Lock,
        driver::{self, LEASE},
    },
    failure::{Failure, Result},
    results::{Kind, Workload},
    target::Target,
};

const VERSION: &str = "etcd-client 0.21";

pub(crate) const ALL: [driver::Driver; 3] = [
    driver::Driver {
        kind: Kind::Raw,
        name: "raw",
        version: VERSION,
        lacks: driver::Driver::never_waits,
        open: |target| Box::pin(open(target, Kind::Raw)),
    },
    driver::Driver {
        kind: Kind::Cheapest,
        name: "cheapest",
        version: VERSION,
        lacks: driver::Driver::never_waits,
        open: |target| Box::pin(open(target, Kind::Cheapest)),
    },
    driver::Driver {
        kind: Kind::Peer,
        name: "etcd-client lock()",
        version: "0.21",
        lacks: would_deadlock,
        open: |target| Box::pin(open(target, Kind::Peer)),
    },
];

/// Excludes etcd's Lock call from the waiting workload, which ends by cancelling all its waiters. The cancellations can
/// deadlock the watch stream that all Lock calls on a member share, after which no client's waiting call returns:
/// <https://github.com/etcd-io/etcd/issues/20716>.
fn would_deadlock(workload: Workload) -> Option<&'static str> {
    (workload == Workload::Waiting)
        .then_some("cancelling many Lock calls at once can deadlock etcd's lock service")
}

async fn open(target: &Target, kind: Kind) -> Result<Arc<dyn Client>> {
    let leases = Leases { driver: dial(target).await?, made: Arc::default() };
    let lease = leases.make().await?;
    Ok(Arc::new(Session { leases, lease, target: target.clone(), kind }))
}

struct Session {
    leases: Leases,
    /// The lease that all keys of the bare driver share.
    lease: i64,
    target: Target,
    kind: Kind,
}

impl Session {
    /// Creates a lock handle. A handle for the Lock call uses `lease_of_call`, or creates its own lease if that is
    /// `None`.
    fn handle(&self, name: &str, lease_of_call: Option<i64>) -> Result<Box<dyn Lock>> {
        let (kv, lease) = (self.leases.driver.kv_client(), self.lease);
        let key = |name: String| -> Result<String> {
            Ok((self.target.driver()?.key)(&self.target.backend_url()?, &Name::new(name)?)?)
        };
        Ok(match self.kind {
            Kind::Raw => {
                Box::new(Queued { kv, lease, queue: key(format!("{name}-raw"))? + "/", owner: String::new() })
            }
            Kind::Cheapest => Box::new(Put { kv, lease, key: key(format!("{name}-cheapest"))? }),
            _ => Box::new(Call {
                leases: self.leases.clone(),
                name: key(format!("{name}-call"))?,
                lease: lease_of_call,
                key: Vec::new(),
            }),
        })
    }
}

#[async_trait]
impl Client for Session {
    fn lock(&self, name: &str) -> Result<Box<dyn Lock>> {
        self.handle(name, None)
    }

    #[cfg(feature = "suite")]
    fn uncontended_lock(&self, name: &str) -> Result<Box<dyn Lock>> {
        self.handle(name, Some(self.lease))
    }

    async fn close(&self) {
        for lease in self.leases.made.lock().await.drain(..) {
            let _ = self.leases.driver.lease_client().revoke(lease).await;
        }
    }
}

/// The leases to revoke at the end.
#[derive(Clone)]
struct Leases {
    driver: Driver,
    made: Arc<tokio::sync::Mutex<Vec<i64>>>,
}

impl Leases {
    async fn make(&self) -> Result<i64> {
        let grant = self.driver.lease_client().grant(LEASE.as_secs().cast_signed(), None).await?;
        self.made.lock().await.push(grant.id());
        Ok(grant.id())
    }
}

/// A lock that sends the same transactions as polylock. An acquire succeeds if the queue is empty, and a release checks
/// the owner.
struct Queued {
    kv: KvClient,
    lease: i64,
    queue: String,
    owner: String,
}

#[async_trait]
impl Lock for Queued {
    async fn acquire(&mut self) -> Result {
        self.owner = Owner::random()?.to_hex();
        let Self { kv, lease, queue, owner } = self;
        let oldest = GetOptions::new().with_prefix().with_sort(SortTarget::Create, SortOrder::Ascend);
        let value = format!("2 {owner} 300 1766000000 host:1234");
        let take = Txn::new()
            .when([Compare::create_revision(&**queue, CompareOp::Equal, 0).with_prefix()])
            .and_then([TxnOp::put(
                format!("{queue}uncontended"),
                value,
                Some(PutOptions::new().with_lease(*lease)),
            )])
            .or_else([
                TxnOp::get(format!("{queue}{owner}"), None),
                TxnOp::get(&**queue, Some(oldest.with_limit(1))),
            ]);
        held(kv.txn(take).await?.succeeded())
    }

    async fn release(&mut self) -> Result {
        let Self { kv, queue, owner, .. } = self;
        let key = format!("{queue}uncontended");
        let delete = Txn::new()
            .when([
                Compare::value(&*key, CompareOp::Greater, format!("2 {owner} ")),
                Compare::value(&*key, CompareOp::Less, format!("2 {owner}!")),
            ])
            .and_then([TxnOp::delete(&*key, None)])
            .or_else([TxnOp::delete(format!("{queue}{owner}"), None)]);
        held(kv.txn(delete).await?.succeeded())
    }
}

/// A lock that is held while a single key exists.
struct Put {
    kv: KvClient,
    lease: i64,
    key: String,
}

#[async_trait]
impl Lock for Put {
    async fn acquire(&mut self) -> Result {
        let take = Txn::new()
            .when([Compare::create_revision(&*self.key, CompareOp::Equal, 0)])
            .and_then([TxnOp::put(&*self.key, "", Some(PutOptions::new().with_lease(self.lease)))]);
        held(self.kv.txn(take).await?.succeeded())
    }

    async fn release(&mut self) -> Result {
        held(self.kv.delete(&*self.key, None).await?.deleted() == 1)
    }
}

/// A lock that uses etcd's own Lock call. The revision of its key could serve as a fencing token. The lease identifies
/// the holder, so each task that competes for a name needs its own lease.
struct Call {
    leases: Leases,
    name: String,
    lease: Option<i64>,
    key: Vec<u8>,
}

#[async_trait]
impl Lock for Call {
    async fn acquire(&mut self) -> Result {
        let lease = match self.lease {
            Some(lease) => lease,
            None => *self.lease.insert(self.leases.make().await?),
        };
        let options = LockOptions::new().with_lease(lease);
        let held = self.leases.driver.lock_client().lock(self.name.as_str(), Some(options)).await?;
        self.key = held.key().to_vec();
        Ok(())
    }

    async fn release(&mut self) -> Result {
        self.leases.driver.lock_client().unlock(std::mem::take(&mut self.key)).await?;
        Ok(())
    }
}

fn held(yes: bool) -> Result {
    if yes { Ok(()) } else { Err(Failure::new("the bare lock is not held")) }
}
