use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use etcd_client::{Client, Error as DriverError};
use lock_core::backend::{Address, Mutex, TlsMode, reconnect_pause};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::{
    EtcdOptions, client,
    connection::Connection,
    error::{self, Failure, Outcome},
    pending_clients::PendingClients,
    version,
};

/// A request that etcd answers on a port without TLS.
const GREETING: &[u8] = b"GET /version HTTP/1.0\r\n\r\n";

/// How long a login may take if no other member is left to try. etcd checks a password with bcrypt, so many logins at
/// the same time take seconds.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens connections to the members of the cluster, in turn.
pub(crate) struct Connector {
    options: EtcdOptions,
    /// The last member that accepted a connection and then broke it.
    broken: Mutex<Option<Address>>,
    warned: AtomicBool,
}

impl Connector {
    pub(crate) fn new(options: EtcdOptions) -> Self {
        Self { options, broken: Mutex::default(), warned: AtomicBool::new(false) }
    }

    /// How many members there are.
    pub(crate) fn members(&self) -> usize {
        self.options.members.len()
    }

    /// Opens a connection, and makes sure that the member answers requests of this user. The number of the
    /// connection selects the member. `failures` is how many attempts in a row have failed before this one.
    ///
    /// The probe is necessary, because the driver reports no failure to connect. It connects again for every
    /// request instead.
    pub(crate) async fn connect(
        &self,
        number: u64,
        failures: u32,
        pending: &PendingClients,
    ) -> Result<Arc<Connection>, Failure> {
        let address =
            &self.options.members[usize::try_from(number).unwrap_or(0) % self.options.members.len()];
        let credentials = self.options.credentials().await?;
        let client = pending.get(address, &self.options.login).await?;
        // The first request includes the handshakes. That of TLS is a step of its own.
        let has_tls = self.options.login.tls_mode() != TlsMode::Off;
        let mut limit = self.options.login.connect_timeout.saturating_mul(1 + u32::from(has_tls));
        let mut login_time = Duration::ZERO;
        if let Some((user, password)) = credentials {
            let began = Instant::now();
            let patient = limit.max(LOGIN_TIMEOUT);
            let is_last_member = (failures as usize).saturating_add(1).is_multiple_of(self.members());
            self.step(
                address,
                pending,
                "the login",
                if is_last_member { patient } else { limit },
                client.log_in(user, password),
            )
            .await?;
            login_time = began.elapsed();
            // The member answers, but may be busy with the logins of others.
            limit = patient;
        }
        let connection = Connection::new(number, &client.driver, client.channel, login_time);
        // Both requests are sent at the same time, so the second one takes no additional time.
        let (probed, ()) = tokio::join!(
            self.step(address, pending, "the first read", limit, self.probe(&connection)),
            self.check_version(&client.driver, address)
        );
        probed?;
        pending.clear();
        debug!(%address, "connected to etcd");
        Ok(Arc::new(connection))
    }

    /// Sends a small read, and waits for the answer.
    pub(crate) async fn probe(&self, connection: &Connection) -> Result<(), DriverError> {
        connection.kv.clone().get(self.options.prefix.probe_key(), None).await.map(drop)
    }

    /// Returns the reason why no member could be connected: a mistake with TLS if there is one, or else this failure.
    pub(crate) async fn explain(&self, failure: Failure) -> Failure {
        let (broken, login) = (self.broken.lock().take(), &self.options.login);
        let Some(member) = broken.filter(|_| failure.error.is_transient()) else { return failure };
        let Ok(tls) = client::tls(login).await else { return failure };
        let problem = lock_tls::diagnose(&member, tls.as_ref(), GREETING);
        let problem = timeout(login.connect_timeout.saturating_mul(2), problem).await.ok().flatten();
        problem.map_or(failure, |problem| error::tls(problem, &member, login))
    }

    /// How long to wait before connecting after this many failures in a row. There is no pause until every
    /// member was tried.
    pub(crate) fn pause(&self, failures: u32) -> Duration {
        let members = u32::try_from(self.members()).unwrap_or(u32::MAX);
        reconnect_pause(failures.saturating_add(1).saturating_sub(members))
    }

    /// Waits for one step of connecting. Unless it is refused, another member can be tried.
    async fn step(
        &self,
        member: &Address,
        pending: &PendingClients,
        name: &str,
        limit: Duration,
        request: impl Future<Output = Result<(), DriverError>>,
    ) -> Result<(), Failure> {
        let answer = timeout(limit, request).await.map_err(|_| error::connect_timeout(member, name))?;
        answer.map_err(|failed| {
            pending.remove(member);
            let failure =
                error::while_connecting(name, &failed, member, &self.options.login, &self.options.prefix);
            if failure.outcome == Outcome::Unknown {
                *self.broken.lock() = Some(member.clone());
            }
            if failure.outcome == Outcome::Refused {
                failure
            } else {
                Failure { outcome: Outcome::NotExecuted, ..failure }
            }
        })
    }

    /// Warns once if a member has a version that can expire a lease too early.
    ///
    /// A user without permission to read the version can use the locks all the same. So can one who gets no
    /// answer within a quarter of the connect timeout.
    async fn check_version(&self, client: &Client, address: &Address) {
        if self.warned.load(Relaxed) {
            return;
        }
        let mut maintenance = client.maintenance_client();
        match timeout(self.options.login.connect_timeout / 4, maintenance.status()).await {
            Ok(Ok(status)) => {
                let version = status.version();
                debug!(%address, version, "read the version of etcd");
                if let Some(fixed) = version::fixed_in(version)
                    && !self.warned.swap(true, Relaxed)
                {
                    warn!(
                        %address,
                        version, fixed, "this version of etcd can expire a lease too early; upgrade it"
                    );
                }
            }
            Ok(Err(error)) => debug!(%address, %error, "could not read the version of etcd"),
            Err(_) => debug!(%address, "could not read the version of etcd in time"),
        }
    }
}
