use std::{collections::HashMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use lock_core::{
    Error, ErrorKind, FencingToken, Name, Result,
    backend::{
        Attempt, Backend, Busy, Claim, Connections, Grant, Lease, Moment, Mutex, Owner, Release, Renewal,
        ServerInfo, current_runtime,
    },
    guarantees::Guarantees,
};

use crate::{
    MemcachedOptions,
    connection::Connection,
    connection_manager::ConnectionManager,
    connector::Connector,
    guarantees,
    key::Prefix,
    server_info,
    stored_claim::{StoredClaim, StoredToken},
};

/// The longest expiry of an item in seconds. The server takes a larger number for a date.
const MAX_SECONDS: u64 = 30 * 24 * 60 * 60;

/// By how many seconds an item can expire early. The server counts whole seconds, and about every half an hour it counts two at
/// once, because its timer is a little slow.
const EARLY: u64 = 2;

/// For how many seconds a lock is claimed before it is granted.
const MOMENT: u64 = EARLY + 1;

/// The mode `add`.
const ONLY_IF_ABSENT: &str = "ME";

/// A backend that keeps locks on a memcached server.
///
/// A lock is an item that expires with the lease. The [crate's documentation](crate) lists the guarantees, which are
/// weak.
#[derive(Debug)]
pub struct MemcachedBackend {
    connections: Connections<ConnectionManager>,
    connector: Arc<Connector>,
    prefix: Prefix,
    /// The items of the locks that are held here, so that a renewal or release need not read them first, and the ends of their
    /// leases.
    items: Mutex<HashMap<Owner, (Item, Moment)>>,
}

/// What the server has stored for a claim.
#[derive(Clone, Copy, Debug)]
struct Item {
    /// `None` if the lock is not granted yet.
    token: Option<FencingToken>,
    /// The server gives an item another CAS value whenever it is stored. After a restart, it begins anew.
    cas: u64,
    /// When the server process was started, as in [`Connection`].
    server_started: u64,
}

/// The item of a lock, which may be another claim's.
struct Found {
    owner: Owner,
    item: Item,
    /// In how many seconds it expires.
    remaining: u64,
}

impl MemcachedBackend {
    /// Connects to the server.
    ///
    /// The connection runs on the current Tokio runtime.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: a certificate cannot be read.
    /// - [`ErrorKind::Denied`]: the server requires TLS, or a certificate is refused.
    /// - [`ErrorKind::Unsupported`]: the server has a setting with which locks do not work.
    /// - [`ErrorKind::Unavailable`]: the server cannot be reached.
    /// - [`ErrorKind::NoRuntime`]: there is no Tokio runtime here.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection.
    ///
    /// ```no_run
    /// # async fn f() -> lock_core::Result<()> {
    /// use lock_memcached::{MemcachedBackend, MemcachedOptions};
    ///
    /// let backend = MemcachedBackend::connect(MemcachedOptions::new("127.0.0.1")).await?;
    /// let locks = lock_core::Locks::new(backend)?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(options: MemcachedOptions) -> Result<Self> {
        current_runtime()?;
        let connector = Arc::new(Connector::new(&options)?);
        let connections = Connections::open(|| ConnectionManager::new(Arc::clone(&connector)))?;
        connections.here().connection().await?;
        Ok(Self { connections, connector, prefix: options.prefix, items: Mutex::default() })
    }

    async fn connection(&self) -> Result<Arc<Connection>> {
        self.connections.here().connection().await
    }

    /// Returns the item of this claim: the one that is known here, or what the server has. Returns `None` if the claim does
    /// not hold the lock.
    async fn item(&self, connection: &Connection, key: &str, claim: &Claim) -> Result<Option<Item>> {
        let known = self.items.lock().remove(&claim.owner);
        if let Some((item, _)) = known.filter(|(item, _)| item.server_started == connection.server_started) {
            return Ok(Some(item));
        }
        let found = find(connection, key).await?;
        Ok(found.filter(|found| found.owner == claim.owner).map(|found| found.item))
    }

    /// Keeps an item for a further lease, and grants the lock if it is not granted yet. Returns `None` if the item has
    /// changed.
    async fn extend(
        &self,
        connection: &Connection,
        key: &str,
        claim: &Claim,
        item: Item,
    ) -> Result<Option<Grant>> {
        let (seconds, lease) = expiry_and_lease(claim)?;
        // The item gets another CAS value, so a token that there is already must be in its value.
        let stored = item.token.map_or(StoredToken::Cas, StoredToken::Number);
        let answer = connection.ask(store(key, claim, stored, seconds, &format!("C{}", item.cas))).await?;
        match (answer.code(), answer.flag('c')) {
            ("HD", Some(cas)) => {
                let token = item.token.unwrap_or_else(|| connection.token(cas));
                self.remember(claim.owner, Item { token: Some(token), cas, ..item }, lease.end());
                Ok(Some(Grant::new(token, lease)))
            }
            ("EX" | "NF", _) => Ok(None),
            _ => Err(connection.unexpected(&answer)),
        }
    }

    /// Before the map grows, it forgets the items that have expired. A release may not have reached the server in time.
    fn remember(&self, owner: Owner, item: Item, lease_end: Moment) {
        let mut items = self.items.lock();
        if items.len() == items.capacity() {
            let now = Moment::now();
            items.retain(|_, (_, lease_end)| *lease_end > now);
        }
        items.insert(owner, (item, lease_end));
    }
}

#[async_trait]
impl Backend for MemcachedBackend {
    fn guarantees(&self) -> Guarantees {
        guarantees::guarantees()
    }

    async fn ready(&self, _name: &Name) -> Result<()> {
        self.connection().await.map(drop)
    }

    /// Claims the lock for a moment, and then for the lease. So a request that was given up, and arrives late, takes it only
    /// for that moment. And the token is made while the lock is held, so it is larger than those of all holders before.
    async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        let connection = self.connection().await?;
        let key = self.prefix.key(&claim.name);
        loop {
            let claimed = store(&key, claim, StoredToken::Pending, MOMENT, ONLY_IF_ABSENT);
            let answer = connection.ask(claimed).await?;
            let item = match (answer.code(), answer.flag('c')) {
                ("HD", Some(cas)) => Item { token: None, cas, server_started: connection.server_started },
                ("NS", _) => match find(&connection, &key).await? {
                    Some(found) if found.owner == claim.owner => found.item,
                    Some(found) => {
                        return Ok(Attempt::Busy(Busy::new(None, Duration::from_secs(found.remaining))));
                    }
                    // It has expired meanwhile, so the lock is free.
                    None => continue,
                },
                _ => return Err(connection.unexpected(&answer)),
            };
            if let Some(grant) = self.extend(&connection, &key, claim, item).await? {
                return Ok(Attempt::Held(grant));
            }
        }
    }

    async fn renew(&self, claim: &Claim) -> Result<Renewal> {
        let connection = self.connection().await?;
        let key = self.prefix.key(&claim.name);
        while let Some(item) = self.item(&connection, &key, claim).await? {
            if let Some(grant) = self.extend(&connection, &key, claim, item).await? {
                return Ok(Renewal::Kept(grant.lease));
            }
        }
        Ok(Renewal::Lost)
    }

    async fn release(&self, claim: &Claim) -> Result<Release> {
        let connection = self.connection().await?;
        let key = self.prefix.key(&claim.name);
        while let Some(item) = self.item(&connection, &key, claim).await? {
            let answer = connection.ask(format!("md {key} C{}\r\n", item.cas)).await?;
            match answer.code() {
                "HD" => return Ok(Release::Removed),
                "NF" => return Ok(Release::Absent),
                // A renewal has stored it anew, or the lease has ended.
                "EX" => {}
                _ => return Err(connection.unexpected(&answer)),
            }
        }
        Ok(Release::Absent)
    }

    async fn server_info(&self) -> Result<ServerInfo> {
        server_info::read(&self.connector).await
    }
}

/// For how many seconds to store the claim, and the lease that it certainly has then.
fn expiry_and_lease(claim: &Claim) -> Result<(u64, Lease)> {
    let whole = claim.lease.as_secs().saturating_add(u64::from(claim.lease.subsec_nanos() > 0));
    let seconds = whole.saturating_add(EARLY);
    if seconds > MAX_SECONDS {
        return Err(Error::invalid_input("memcached keeps locks for less than 30 days; set a shorter `ttl`"));
    }
    Ok((seconds, Lease::new(Moment::now(), Duration::from_secs(whole))))
}

/// The command that stores a claim. `condition` says when it may.
fn store(key: &str, claim: &Claim, token: StoredToken, seconds: u64, condition: &str) -> String {
    let value = StoredClaim { owner: claim.owner, token, label: claim.label.to_string() }.to_string();
    format!("ms {key} {} c T{seconds} {condition}\r\n{value}\r\n", value.len())
}

/// Reads the claim that has the lock.
async fn find(connection: &Connection, key: &str) -> Result<Option<Found>> {
    let answer = connection.ask(format!("mg {key} v c t\r\n")).await?;
    if answer.code() == "EN" {
        return Ok(None);
    }
    let claim = StoredClaim::parse(&answer.value);
    let (Some(claim), Some(cas), Some(remaining)) = (claim, answer.flag('c'), answer.flag('t')) else {
        let text = format!("the item {key} is not a lock in a format that polylock knows");
        return Err(Error::new(ErrorKind::ForeignData, text));
    };
    let token = match claim.token {
        StoredToken::Pending => None,
        StoredToken::Cas => Some(connection.token(cas)),
        StoredToken::Number(token) => Some(token),
    };
    let item = Item { token, cas, server_started: connection.server_started };
    Ok(Some(Found { owner: claim.owner, item, remaining }))
}
