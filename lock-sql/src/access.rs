use std::{
    fmt,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Address, Login, Tls, TlsMode},
};
use lock_tls::{Problem, files, pem};
use sqlx::{ConnectOptions, Connection};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::{
    Class, Dialect, Failure, Settings, Target, is_local, is_socket, on_blocking_thread, relay::Relay,
    server_name,
};

/// Logs in to servers.
pub struct Access<D: Dialect> {
    login: Login,
    source: Source<D::Options>,
    /// Whether the last login has needed a [`Relay`].
    needs_relay: AtomicBool,
    relays: TaskTracker,
}

/// Where the driver's options come from, before the login is applied to them.
pub enum Source<O> {
    /// From the options of the backend.
    Own(O),
    /// From the pool of an application, which may change its password.
    Pool(Box<dyn Fn() -> O + Send + Sync>),
}

impl<D: Dialect> Access<D> {
    /// Stores the login settings. Password and certificate files are read later, for each connection.
    pub fn new(login: Login, source: Source<D::Options>) -> Self {
        Self { login, source, needs_relay: AtomicBool::new(false), relays: TaskTracker::new() }
    }

    /// Waits until the TLS relays have forwarded their last messages. Call this after closing all connections.
    pub async fn close(&self) {
        self.relays.close();
        self.relays.wait().await;
    }

    /// The user, password and TLS settings.
    pub fn login(&self) -> &Login {
        &self.login
    }

    /// Loads the current password and chooses the TLS mode for this server. By default, a password is sent to
    /// another machine only if its certificate is verified.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the password cannot be read from its file.
    pub async fn target(&self, server: &Address) -> Result<Target> {
        let password = match &self.login.password {
            Some(password) => Some(self.in_time(server, password.load()).await??),
            None => None,
        };
        let default = match password {
            Some(_) if !is_local(server) => TlsMode::Verify,
            Some(_) if !is_socket(server) => TlsMode::Prefer,
            _ => TlsMode::Off,
        };
        let mode = self.login.tls.mode.or_else(|| self.is_own().then_some(default));
        Ok(Target { server: server.clone(), password, mode })
    }

    /// Opens a connection, with the options that `adjust` returns. Sends no statement.
    ///
    /// # Errors
    ///
    /// `Denied` for a wrong user, password or certificate, `InvalidInput` for a file that cannot be used or a database
    /// that does not exist, `Unavailable` otherwise.
    pub async fn connect(
        &self,
        target: &Target,
        adjust: impl Fn(D::Options) -> D::Options + Send + Sync,
    ) -> Result<<D::Options as ConnectOptions>::Connection> {
        self.open(target, |options| connect::<D>(adjust(options))).await
    }

    /// Like [`connect`](Self::connect), but lets `open` make the connection. The options that `open` receives are
    /// valid for a single connection.
    ///
    /// # Errors
    ///
    /// Those of [`connect`](Self::connect).
    pub async fn open<T: Send, F>(
        &self,
        target: &Target,
        open: impl Fn(D::Options) -> F + Send + Sync,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Failure<D>>> + Send,
    {
        let is_relayed = self.is_relayed(target);
        let mut outcome = self.attempt(target, is_relayed, &open).await;
        if !is_relayed && outcome.as_ref().is_err_and(|failure| self.relay_may_help(&target.server, failure))
        {
            outcome = self.attempt(target, true, &open).await;
            self.needs_relay.store(outcome.is_ok(), Relaxed);
        } else if outcome.as_ref().is_err_and(|failure| self.socket_may_need_tls(target, failure)) {
            let encrypted = Target { mode: Some(TlsMode::Encrypt), ..target.clone() };
            outcome = self.attempt(&encrypted, false, &open).await.or(outcome);
        } else if outcome.is_err() {
            self.needs_relay.store(false, Relaxed);
        }
        let refuses_tls = outcome.as_ref().is_err_and(|failure| failure.class() == Class::RefusesTls);
        if refuses_tls && target.mode == Some(TlsMode::Prefer) {
            outcome =
                self.attempt(&Target { mode: Some(TlsMode::Off), ..target.clone() }, false, &open).await;
        }
        outcome.map_err(|failure| failure.into_login_error(target, &self.login))
    }

    /// Returns driver options that are valid for a single connection. Call [`connect`](Self::connect) first, which
    /// detects whether the driver accepts the server's certificate.
    ///
    /// # Errors
    ///
    /// Those of [`connect`](Self::connect).
    pub async fn driver_options(&self, target: &Target) -> Result<D::Options> {
        self.open(target, |options| async { Ok(options) }).await
    }

    /// Returns the TLS mode that connections to this target use, or `None` if they do not cross a network.
    ///
    /// The server cannot tell: behind a pooler, it knows only the pooler's connection.
    pub async fn protection(&self, target: &Target) -> Option<TlsMode> {
        let mode = target.mode.unwrap_or_else(|| D::mode(&self.base()));
        if mode != TlsMode::Prefer {
            return (mode != TlsMode::Off || !is_socket(&target.server)).then_some(mode);
        }
        let encrypted = Target { mode: Some(TlsMode::Encrypt), ..target.clone() };
        match self.connect(&encrypted, |options| options).await {
            Ok(connection) => {
                let _ = connection.close().await;
                Some(TlsMode::Encrypt)
            }
            Err(error) => (!error.is_transient()).then_some(TlsMode::Off),
        }
    }

    /// Waits for one step of connecting.
    ///
    /// # Errors
    ///
    /// `Unavailable` after `connect_timeout`.
    pub async fn in_time<T>(&self, server: &Address, step: impl Future<Output = T> + Send) -> Result<T> {
        let limit = self.login.connect_timeout;
        timeout(limit, step).await.map_err(|_| {
            let text = format!("connecting to {} took longer than {limit:?}", server_name::<D>(server));
            Error::new(ErrorKind::Unavailable, text)
        })
    }

    /// Waits for one step of the preparation that follows a login. It has more time than a login, because it may
    /// create tables.
    ///
    /// # Errors
    ///
    /// That of the step, or `Unavailable` after three times `connect_timeout`.
    pub async fn step<T, E: Into<Failure<D>>>(
        &self,
        server: &Address,
        step: impl Future<Output = Result<T, E>> + Send,
    ) -> Result<T, Failure<D>> {
        let limit = self.login.connect_timeout.saturating_mul(3);
        let answer = timeout(limit, step).await.map_err(|_| {
            let text = format!("{} did not answer within {limit:?}", server_name::<D>(server));
            Error::new(ErrorKind::Unavailable, text)
        })?;
        answer.map_err(Into::into)
    }

    /// The driver also trusts the authorities of the system, so it cannot trust a file alone.
    fn is_relayed(&self, target: &Target) -> bool {
        match target.mode.filter(|_| !is_socket(&target.server)) {
            None | Some(TlsMode::Off) => false,
            Some(TlsMode::VerifyCa) => true,
            // A relay would need a Unix socket, and the password and the client certificate of a pool.
            Some(TlsMode::Verify) if self.login.tls.ca.is_some() && cfg!(unix) && self.is_own() => true,
            Some(_) => self.needs_relay.load(Relaxed),
        }
    }

    /// Whether the driver has refused a certificate for its form, which OpenSSL accepts.
    fn relay_may_help(&self, server: &Address, failure: &Failure<D>) -> bool {
        self.is_own()
            && !is_socket(server)
            && matches!(failure.tls_problem(), Some(Problem::IsAuthority | Problem::OldVersion))
    }

    /// At a user's first login on a socket, MySQL expects the password itself. The driver sends that only with TLS.
    fn socket_may_need_tls(&self, target: &Target, failure: &Failure<D>) -> bool {
        let is_default = self.login.tls.mode.is_none() && target.password.is_some();
        is_default && is_socket(&target.server) && failure.class() == Class::MayNeedTls
    }

    async fn attempt<T: Send, F>(
        &self,
        target: &Target,
        is_relayed: bool,
        open: &(impl Fn(D::Options) -> F + Sync),
    ) -> Result<T, Failure<D>>
    where
        F: Future<Output = Result<T, Failure<D>>> + Send,
    {
        let attempt = async {
            let (mut tls, password) = (self.login.tls.clone(), target.password.as_deref());
            tls.mode = target.mode;
            if !is_relayed {
                let server = Some(&target.server);
                let settings = Settings { server, password, ..read_certificates(tls).await? };
                return open(D::configure(self.base(), settings)).await;
            }
            let (server, limit) = (target.server.clone(), self.login.connect_timeout);
            let relay = Relay::start::<D>(server, target.password.clone(), &tls, limit, &self.relays).await?;
            let (server, mode) = (Some(&relay.address), Some(TlsMode::Off));
            match open(D::configure(self.base(), Settings { server, password, mode, ..Settings::default() }))
                .await
            {
                Err(failure @ Failure::Sql(sqlx::Error::Io(_), _)) => {
                    Err(relay.error().await.map_or(failure, Failure::from))
                }
                outcome => outcome,
            }
        };
        self.in_time(&target.server, Box::pin(attempt)).await?
    }

    fn is_own(&self) -> bool {
        matches!(self.source, Source::Own(_))
    }

    fn base(&self) -> D::Options {
        let options = match &self.source {
            Source::Own(options) => options.clone(),
            Source::Pool(options) => options(),
        };
        options.disable_statement_logging()
    }
}

async fn connect<D: Dialect>(
    options: D::Options,
) -> Result<<D::Options as ConnectOptions>::Connection, Failure<D>> {
    let verifies = D::mode(&options) >= TlsMode::VerifyCa;
    let connecting = async move { options.connect().await };
    Ok(if verifies { on_blocking_thread(connecting).await? } else { connecting.await }?)
}

/// The files are read for each connection, so that they can be renewed while the program runs.
async fn read_certificates(mut tls: Tls) -> Result<Settings<'static>> {
    let mut settings = Settings { mode: tls.mode, ..Settings::default() };
    if tls.mode >= Some(TlsMode::VerifyCa) {
        files::check_system_file().await?;
        if let Some(file) = &tls.ca {
            settings.ca = Some(read_pem(file).await?);
        }
    }
    if let Some(client) = tls.client.clone().filter(|_| tls.mode > Some(TlsMode::Off)) {
        // Its errors name the file and what is wrong with it.
        tls.mode = Some(TlsMode::Encrypt);
        lock_tls::Connector::new(&tls, &[]).await?;
        let key = pem::private_key(&files::private_key(&client.key).await?);
        settings.client = Some((read_pem(&client.certificate).await?, key.into()));
    }
    Ok(settings)
}

async fn read_pem(file: &Path) -> Result<Vec<u8>> {
    Ok(pem::certificates(&files::certificates(file).await?).into())
}

impl<D: Dialect> fmt::Debug for Access<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("login", &self.login).finish_non_exhaustive()
    }
}

impl<O> fmt::Debug for Source<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Own(_)) { "Own" } else { "Pool" })
    }
}
