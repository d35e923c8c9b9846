//! The keys that a service issues, such as STS or the metadata service of EC2.
//!
//! object_store refreshes such keys in their last five minutes, and fails every request while the refresh fails. This
//! module keeps using the last keys instead. object_store does not tell when they expire, so the store decides that.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use async_trait::async_trait;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use lock_core::{
    Error, ErrorKind, Result,
    backend::{BackgroundThread, Mutex, runtime_shut_down},
};
use object_store::{
    CredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
};
use tokio::time::timeout;
use tracing::warn;

use crate::{given_keys::store_error, timeout::timeout_except_lookups};

/// The least time between two fetches while there are keys to use. Most fetches end in object_store's cache.
const PAUSE: Duration = Duration::from_secs(1);

/// How long the request that starts a fetch waits for it before it uses the last keys.
const FETCH_WAIT: Duration = Duration::from_millis(250);

type Fetch = Shared<BoxFuture<'static, Result<Arc<AwsCredential>, Arc<object_store::Error>>>>;

/// One cache for all clients of a backend. It fetches on the background thread, so that an application that blocks its
/// runtime cannot hold up the keys for renewals.
pub(crate) struct TemporaryKeys {
    service: AwsCredentialProvider,
    timeout: Duration,
    thread: Arc<BackgroundThread>,
    last: Arc<Mutex<Option<Arc<AwsCredential>>>>,
    /// The latest fetch, and when it began.
    latest: Mutex<Option<(Fetch, Instant)>>,
    is_failing: AtomicBool,
}

impl TemporaryKeys {
    pub(crate) fn new(service: AwsCredentialProvider, timeout: Duration) -> Result<Self> {
        let (last, latest, is_failing) = Default::default();
        Ok(Self { service, timeout, thread: BackgroundThread::shared()?, last, latest, is_failing })
    }

    pub(crate) fn last(&self) -> Option<Arc<AwsCredential>> {
        self.last.lock().clone()
    }

    /// Waits for the service's current keys, without falling back to the last ones.
    pub(crate) async fn fetch_now(&self) -> object_store::Result<Arc<AwsCredential>> {
        let fetch = {
            let mut latest = self.latest.lock();
            match &*latest {
                Some((fetch, _)) if is_running(fetch) => fetch.clone(),
                _ => latest.insert((self.fetch(), Instant::now())).0.clone(),
            }
        };
        fetch.await.map_err(store_error)
    }

    /// Starts a fetch, which stores its keys even if nobody waits for it any longer.
    fn fetch(&self) -> Fetch {
        let (service, last, limit) = (Arc::clone(&self.service), Arc::clone(&self.last), self.timeout);
        let task = self.thread.runtime().spawn(async move {
            let keys = timeout_except_lookups(limit, service.get_credential()).await.ok_or_else(|| {
                let text = format!(
                    "the service that issues S3 keys has not answered within {limit:?} (the option `connect_timeout`)"
                );
                store_error(Error::new(ErrorKind::Unavailable, text))
            })??;
            Ok(Arc::clone(last.lock().insert(keys)))
        });
        task.map(|ended| ended.unwrap_or_else(|_| Err(store_error(runtime_shut_down()))).map_err(Arc::new))
            .boxed()
            .shared()
    }
}

#[async_trait]
impl CredentialProvider for TemporaryKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let Some(last) = self.last() else { return self.fetch_now().await };
        if self
            .latest
            .lock()
            .as_ref()
            .is_some_and(|(fetch, began)| began.elapsed() < PAUSE || is_running(fetch))
        {
            return Ok(last);
        }
        let Ok(fetched) = timeout(FETCH_WAIT, self.fetch_now()).await else { return Ok(last) };
        // Do not log the error, which may quote a token. A request reports its cause once the keys have expired.
        if !self.is_failing.swap(fetched.is_err(), Relaxed) && fetched.is_err() {
            warn!(target: "polylock::url", "could not refresh the temporary S3 keys; using the last ones until they expire");
        }
        Ok(fetched.unwrap_or(last))
    }
}

fn is_running(fetch: &Fetch) -> bool {
    fetch.clone().now_or_never().is_none()
}

/// Prints no keys.
impl fmt::Debug for TemporaryKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TemporaryKeys").finish_non_exhaustive()
    }
}
