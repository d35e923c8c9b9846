mod eviction;
mod inspection;
mod long_queue;
pub(crate) mod position;
mod records;
mod release;
mod server_info;

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use lock_core::{
    __private::Redaction,
    Error, ErrorKind, FencingToken, Name, Result,
    backend::{
        Attempt, Backend, BackgroundThread, Batches, Claim, Connections, Owner, RecordNotification,
        RecordWrite, Release, Renewal, ServerInfo, Written,
    },
    guarantees::Guarantees,
    state::{LockStatus, Record},
};
use tracing::warn;

use self::eviction::KnownHolders;
use crate::{
    EtcdOptions, batch::Transactions, claims::Claims, connection_manager::ConnectionManager,
    connector::Connector, guarantees, keys::Keys, lease_pool::LeasePool, notifications::Subscriptions,
    renewal_batch::Renewals, requests::Requests,
};

/// A backend that stores locks in an etcd cluster.
///
/// A claim is a key with a lease, below `<prefix>/<name>/`. The oldest key of a name holds the lock, and the revision
/// that created that key is the fencing token. `lock-etcd/README.md` in the repository describes the guarantees, the
/// required permissions and the stored data.
///
/// The backend uses one member of the cluster at a time, and switches to the next member after a failure. Renewals and
/// other background work have a separate connection. Dropping the backend closes its connections and revokes its idle
/// leases.
pub struct EtcdBackend {
    requests: Connections<(Requests, Batches<Transactions>, Batches<Renewals>)>,
    options: EtcdOptions,
    pub(crate) claims: Claims,
    pub(crate) leases: LeasePool,
    pub(crate) subscriptions: Subscriptions,
    known_holders: KnownHolders,
}

impl EtcdBackend {
    /// Connects to a member of the cluster.
    ///
    /// The connection for the application's requests lives on the current runtime.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`] if the options are invalid, and [`ErrorKind::Denied`] if the user, password
    /// or certificate is wrong or the user may not read the prefix. Returns [`ErrorKind::Unavailable`] if no member
    /// answers, and [`ErrorKind::NoRuntime`] if called outside a Tokio runtime.
    ///
    /// [`ErrorKind::InvalidInput`]: lock_core::ErrorKind::InvalidInput
    /// [`ErrorKind::Denied`]: lock_core::ErrorKind::Denied
    /// [`ErrorKind::Unavailable`]: lock_core::ErrorKind::Unavailable
    /// [`ErrorKind::NoRuntime`]: lock_core::ErrorKind::NoRuntime
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection.
    ///
    /// ```no_run
    /// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_etcd as etcd; } }
    /// # async fn f() -> lock_core::Result<()> {
    /// use polylock::backend::etcd::{EtcdBackend, EtcdOptions};
    ///
    /// let backend = EtcdBackend::connect(EtcdOptions::new(["127.0.0.1:2379"])?).await?;
    /// let locks = polylock::Locks::new(backend)?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(options: EtcdOptions) -> Result<Self> {
        Redaction::of_login(&options.login).apply(Self::connect_unredacted(options).await)
    }

    async fn connect_unredacted(options: EtcdOptions) -> Result<Self> {
        if options.prefix.with_trailing_slash().is_some() {
            warn!(
                target: "polylock::url",
                "the etcd prefix ends with a slash; clients that leave it out have other locks, and are not excluded"
            );
        }
        let connector = Arc::new(Connector::new(options.clone()));
        let thread = BackgroundThread::shared()?;
        let requests = Connections::open(|| {
            let requests =
                Requests::new(ConnectionManager::new(connector.clone(), thread.runtime().clone())?);
            let writes = Batches::new(Transactions::new(requests.clone()))?;
            Ok((requests.clone(), writes, Batches::new(Renewals::new(requests))?))
        })?;
        let [(application, ..), (background, ..)] = requests.both();
        let connection = application.connections.connection().await?;
        background.connections.connect_soon(&connection);
        Ok(Self {
            options,
            claims: Claims::default(),
            known_holders: KnownHolders::default(),
            subscriptions: Subscriptions::new(application.clone()),
            leases: LeasePool::new(background.clone(), thread),
            requests,
        })
    }
}

#[async_trait]
impl Backend for EtcdBackend {
    fn guarantees(&self) -> Guarantees {
        guarantees::least()
    }

    async fn ready(&self, _name: &Name) -> Result<()> {
        self.requests().connections.connection().await?;
        Ok(())
    }

    async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        let acquire = |is_repeated: bool| async move {
            let repeated = is_repeated.then(|| claim.clone().fresh(false));
            self.acquire_claim(repeated.as_ref().unwrap_or(claim)).await
        };
        self.requests().connections.retry_after_idle(acquire).await
    }

    async fn renew(&self, claim: &Claim) -> Result<Renewal> {
        self.renew_claim(claim).await
    }

    async fn release(&self, claim: &Claim) -> Result<Release> {
        self.release_claim(claim).await
    }

    async fn read_record(&self, name: &Name, key: &str) -> Result<Option<Record>> {
        self.requests().connections.retry_after_idle(|_| self.find_record(name, key)).await
    }

    async fn watch_record(&self, name: &Name, key: &str) -> Result<Option<RecordNotification>> {
        Ok(self.follow_record(name, key).await?)
    }

    async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written> {
        Ok(self.replace_record(claim, write).await?)
    }

    async fn record_keys(&self, name: &Name) -> Result<Vec<String>> {
        self.requests().connections.retry_after_idle(|_| self.find_record_keys(name)).await
    }

    async fn raise_token(&self, _name: &Name, _floor: FencingToken) -> Result<()> {
        let text = "etcd cannot raise its fencing tokens, because they are the revisions of the cluster";
        Err(Error::new(ErrorKind::Unsupported, text))
    }

    async fn status(&self, name: &Name) -> Result<LockStatus> {
        self.requests().connections.retry_after_idle(|_| self.lock_status(name)).await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<Name>> {
        self.requests().connections.retry_after_idle(|_| self.lock_names(prefix)).await
    }

    async fn evict(&self, name: &Name, owner: Owner) -> Result<bool> {
        Ok(self.mark_evicted(name, owner).await?)
    }

    async fn server_info(&self) -> Result<ServerInfo> {
        Ok(self.describe_server().await?)
    }

    async fn close(&self) {
        // Idle leases block no lock, so revoking them is not worth a new connection and login.
        if self.requests().connections.is_connected() {
            self.leases.revoke_idle(self.requests()).await;
        }
    }
}

impl EtcdBackend {
    /// Returns the request sender for the current thread's connection.
    pub(crate) fn requests(&self) -> &Requests {
        &self.requests.here().0
    }

    pub(crate) fn batches(&self) -> &Batches<Transactions> {
        &self.requests.here().1
    }

    pub(crate) fn renewals(&self) -> &Batches<Renewals> {
        &self.requests.here().2
    }

    pub(crate) fn keys(&self, claim: &Claim) -> Keys {
        Keys {
            created: self.claims.get(claim).and_then(|state| state.created),
            ..self.options.prefix.keys(claim)
        }
    }

    /// Forgets a claim whose key does not exist, and revokes its lease.
    pub(crate) fn forget(&self, claim: &Claim) {
        if let Some(state) = self.claims.remove(claim) {
            self.leases.revoke(state.lease);
        }
    }
}

impl fmt::Debug for EtcdBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdBackend").field("prefix", &self.options.prefix).finish_non_exhaustive()
    }
}
