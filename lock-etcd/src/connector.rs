use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use etcd_client::{Client, ConnectOptions};
use lock_core::{Error, backend::reconnect_pause};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::{
    EtcdOptions,
    connection::Connection,
    error::{self, Failure, Outcome},
    version,
};

/// How often to send a ping while requests are under way. The server closes a connection with more than one
/// ping in five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(6);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens connections to the members of the cluster, in turn.
pub(crate) struct Connector {
    addresses: Vec<String>,
    options: EtcdOptions,
    warned: AtomicBool,
}

impl Connector {
    pub(crate) fn new(options: EtcdOptions) -> Self {
        Self { addresses: options.addresses(), options, warned: AtomicBool::new(false) }
    }

    /// How many members there are.
    pub(crate) fn members(&self) -> usize {
        self.addresses.len()
    }

    /// Opens a connection, and makes sure that the member answers requests of this user. The number of the
    /// connection selects the member.
    ///
    /// The probe is necessary, because the driver reports no failure to connect. It connects again for every
    /// request instead.
    pub(crate) async fn connect(&self, number: u64) -> Result<Arc<Connection>, Failure> {
        let address = &self.addresses[usize::try_from(number).unwrap_or(0) % self.addresses.len()];
        let options = self.connect_options().map_err(error::unreadable_file)?;
        let connected = async {
            let client = Client::connect([address], Some(options)).await;
            let client = client.map_err(|failed| error::from_driver(&failed))?;
            let connection = Connection::new(number, &client);
            // Both requests are sent at the same time, so the second one takes no additional time.
            let (probed, ()) = tokio::join!(self.probe(&connection), self.check_version(&client, address));
            probed.map(|()| connection)
        };
        match timeout(self.options.connect_timeout, connected).await {
            Ok(Ok(connection)) => {
                debug!(address, "connected to etcd");
                Ok(Arc::new(connection))
            }
            Ok(Err(failure)) if failure.outcome == Outcome::Refused => Err(failure),
            Ok(Err(failure)) => Err(Failure { outcome: Outcome::NotExecuted, ..failure }),
            Err(_) => Err(error::connect_timeout(address)),
        }
    }

    /// Sends a small read, and waits for the answer.
    pub(crate) async fn probe(&self, connection: &Connection) -> Result<(), Failure> {
        let probed = connection.kv.clone().get(self.options.prefix.probe_key(), None).await;
        probed.map(drop).map_err(|failed| error::from_driver(&failed))
    }

    /// How long to wait before connecting after this many failures in a row. There is no pause until every
    /// member was tried.
    pub(crate) fn pause(&self, failures: u32) -> Duration {
        let members = u32::try_from(self.members()).unwrap_or(u32::MAX);
        reconnect_pause(failures.saturating_add(1).saturating_sub(members))
    }

    /// Reads the password and the certificates from their files, which may change at any time.
    fn connect_options(&self) -> Result<ConnectOptions, Error> {
        let mut connect = ConnectOptions::new()
            .with_connect_timeout(self.options.connect_timeout)
            .with_keep_alive(PING_INTERVAL, PING_TIMEOUT)
            .with_keep_alive_while_idle(false)
            .with_tcp_keepalive(PING_INTERVAL)
            .with_require_leader(true);
        if let Some((user, password)) = self.options.login()? {
            connect = connect.with_user(user, password);
        }
        if let Some(tls) = self.options.tls_options()? {
            connect = connect.with_tls(tls);
        }
        Ok(connect)
    }

    /// Warns once if a member has a version that can expire a lease too early.
    ///
    /// A user without permission to read the version can use the locks all the same. So can one who gets no
    /// answer within a quarter of the connect timeout.
    async fn check_version(&self, client: &Client, address: &str) {
        if self.warned.load(Relaxed) {
            return;
        }
        let mut maintenance = client.maintenance_client();
        match timeout(self.options.connect_timeout / 4, maintenance.status()).await {
            Ok(Ok(status)) => {
                let version = status.version();
                debug!(address, version, "read the version of etcd");
                if let Some(fixed) = version::fixed_in(version)
                    && !self.warned.swap(true, Relaxed)
                {
                    warn!(
                        address,
                        version, fixed, "this version of etcd can expire a lease too early; upgrade it"
                    );
                }
            }
            Ok(Err(error)) => debug!(address, %error, "could not read the version of etcd"),
            Err(_) => debug!(address, "could not read the version of etcd in time"),
        }
    }
}
