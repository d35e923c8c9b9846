use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::{Driver, Owner, Url, current_runtime, watch_list};
use crate::{Error, ErrorKind, Options, Result};

/// How long an operation on a scratch namespace may go without progress before it times out.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before `Scratch::remove` repeats or retries the removal.
const PAUSE: Duration = Duration::from_millis(200);

/// How often a removal is retried after a transient error, such as a table that a closing connection still uses.
const RETRIES: u32 = 3;

/// A temporary namespace on a server that others are using: a key prefix, a schema, a set of tables or a directory.
///
/// Benchmarks and tests lock in such a namespace, so that they never touch an application's locks. The first client that
/// connects to its [`url`](Self::url) creates it. Dropping a `Scratch` does not remove anything, so call
/// [`remove`](Self::remove) when you are done, and also after a failure.
///
/// Every `Scratch` generates a new random ID, and you cannot construct one for an existing namespace. `Display` says
/// where the namespace is. Neither `Display` nor `Debug` shows a password.
#[derive(Clone)]
pub struct Scratch {
    driver: &'static Driver,
    id: String,
    url: Url,
    namespace: Arc<dyn Namespace>,
}

/// The part of a [`Scratch`] that a backend provides.
#[async_trait]
pub trait Namespace: Send + Sync + 'static {
    /// Describes exactly what [`remove`](Self::remove) removes, such as "the schema polylock_scratch_1f…".
    fn location(&self) -> String;

    /// Removes the namespace if it exists. If this kind of server cannot remove everything, returns a message that
    /// tells the user what is left.
    ///
    /// If this takes many requests, call [`locks_examined`](super::locks_examined) after each to restart the timeout.
    ///
    /// # Errors
    ///
    /// Returns an error if the server refused a request or did not answer.
    async fn remove(&self) -> Result<Option<String>>;

    /// Implements [`Scratch::free_connections`]. The default returns `None`.
    ///
    /// # Errors
    ///
    /// Returns an error if the server refused the login or did not answer.
    async fn free_connections(&self) -> Result<Option<u32>> {
        Ok(None)
    }
}

impl Scratch {
    /// Chooses a new namespace, without contacting the server. This is for the authors of backends. Applications call
    /// `polylock::backend::scratch`.
    ///
    /// `narrow` receives the URL as [`Driver::connect`] would, and the random [ID](Self::id). It changes the URL to
    /// select a namespace whose name contains that ID.
    ///
    /// # Errors
    ///
    /// Returns the error of `narrow`, or [`ErrorKind::InvalidInput`] if the URL is invalid, belongs to another driver, or
    /// does not lead to a namespace with the ID.
    pub fn new<N: Namespace>(
        driver: &'static Driver,
        url: &str,
        narrow: impl FnOnce(&mut Url, &str) -> Result<N>,
    ) -> Result<Self> {
        let original = Url::parse(url)?;
        if !driver.schemes.contains(&original.scheme()) {
            return Err(original.invalid(&format!("expected a URL such as {}", driver.example)));
        }
        let mut url = original.clone();
        url.take_core_options(Options::default())?;
        let core_options: Vec<_> = original.options().filter(|(key, _)| url.option(key).is_none()).collect();
        let id = Owner::random()?.to_hex().split_off(16);
        let namespace = Arc::new(narrow(&mut url, &id)?);
        for (key, value) in core_options {
            url.set_option(key, value);
        }
        // Check that `narrow` has really selected a new namespace. Otherwise, clients would use the application's
        // namespace, and `remove` would delete it.
        if !namespace.location().contains(&id) || !url.with_secrets().contains(&id) {
            return Err(url.invalid("a scratch namespace cannot be added to this URL"));
        }
        Ok(Self { driver, id, url, namespace })
    }

    /// Returns the driver that connects to the namespace.
    #[must_use]
    pub fn driver(&self) -> &'static Driver {
        self.driver
    }

    /// Returns the 16 random hexadecimal digits that are part of the namespace's name.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the URL of the namespace. It has the options and the password of the original URL, so do not print it.
    #[must_use]
    pub fn url(&self) -> String {
        self.url.with_secrets()
    }

    /// Returns the [`url`](Self::url) with one option added or replaced.
    #[must_use]
    pub fn url_with(&self, key: &str, value: &str) -> String {
        let mut url = self.url.clone();
        url.set_option(key, value);
        url.with_secrets()
    }

    /// Returns how many more connections the server would accept from this user, or `None` if it reports no limit.
    ///
    /// PostgreSQL, MySQL, Redis and memcached report their limits. The limit of a proxy in front of them is not included.
    ///
    /// # Errors
    ///
    /// Returns an error if the server refused the login, or did not answer within 30 seconds.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the server.
    pub async fn free_connections(&self) -> Result<Option<u32>> {
        while_progressing(self.namespace.free_connections()).await
    }

    /// Removes the namespace with everything in it. Close its clients first, because they could create it again.
    ///
    /// If this kind of server cannot remove everything, returns a message that tells the user what is left.
    ///
    /// # Errors
    ///
    /// Returns an error if the server refused a request, or made no progress for 30 seconds. The error says what is
    /// left.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, part of the namespace may remain. Call this method again to remove the rest.
    pub async fn remove(&self) -> Result<Option<String>> {
        // Remove the namespace twice, because a request that was in flight when its client stopped can still create
        // data after the first pass.
        let (mut is_second_pass, mut retries) = (false, 0);
        loop {
            match while_progressing(self.namespace.remove()).await {
                Ok(left) if is_second_pass => return Ok(left),
                Ok(_) => is_second_pass = true,
                Err(error) if error.kind() == ErrorKind::Unavailable && retries < RETRIES => retries += 1,
                Err(error) => {
                    return Err(Error::new(error.kind(), format!("could not remove {self}: {error}")));
                }
            }
            sleep(PAUSE).await;
        }
    }
}

/// Runs `requests` until they finish or stop reporting progress.
async fn while_progressing<T>(requests: impl Future<Output = Result<T>> + Send) -> Result<T> {
    current_runtime()?;
    let (mut requests, mut timer) = (pin!(requests), pin!(sleep(PROGRESS_TIMEOUT)));
    poll_fn(|context| {
        match watch_list(|| requests.as_mut().poll(context)) {
            (Poll::Ready(result), _) => return Poll::Ready(result),
            (_, Some(_)) => timer.as_mut().reset(Instant::now() + PROGRESS_TIMEOUT),
            (_, None) => {}
        }
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Err(Error::new(
            ErrorKind::Timeout,
            format!("the server did not answer within {PROGRESS_TIMEOUT:?}"),
        )))
    })
    .await
}

impl fmt::Display for Scratch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.namespace.location())
    }
}

impl fmt::Debug for Scratch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scratch({self})")
    }
}
