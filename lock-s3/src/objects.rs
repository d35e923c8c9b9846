use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{BackgroundThread, runtime_shut_down},
};
use object_store::{
    Error as StoreError, GetOptions, ObjectMeta, ObjectStore, PutMode, PutOptions, PutResult, path::Path,
};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    error::{Action, Context, lacks_more_than_the_object},
    http::Origin,
};

/// A larger object is not polylock's, and is not downloaded.
const MAX_SIZE: u64 = 1 << 20;

/// How many requests of the application's tasks may be under way. A store works on all that it gets at once, so more
/// would delay the renewals.
const MAX_REQUESTS: usize = 16;

/// The three requests that locks need of a store.
#[derive(Clone)]
pub(crate) struct Objects {
    store: Arc<dyn ObjectStore>,
    pub(crate) context: Arc<Context>,
    thread: Arc<BackgroundThread>,
    runs_on: RunsOn,
    requests: Arc<Semaphore>,
    is_failing: Arc<AtomicBool>,
}

/// Where requests run. A connection belongs to the runtime that has opened it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunsOn {
    Caller,
    BackgroundThread,
}

/// An object that was read.
pub(crate) struct Object {
    pub(crate) meta: ObjectMeta,
    pub(crate) origin: Origin,
    pub(crate) body: Vec<u8>,
}

impl Objects {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, context: Arc<Context>, runs_on: RunsOn) -> Result<Self> {
        let (thread, requests) = (BackgroundThread::shared()?, Arc::new(Semaphore::new(MAX_REQUESTS)));
        Ok(Self { store, context, thread, runs_on, requests, is_failing: Arc::default() })
    }

    /// Returns `true` if the request that ended last had a transient error.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    /// Returns `None` if there is no such object.
    pub(crate) async fn get(&self, key: Path) -> Result<Option<Object>> {
        self.repeating(|| self.get_once(key.clone())).await
    }

    /// Sends a request that may be repeated. MinIO closes a connection after a conflict without saying so, and the HTTP
    /// client of an application sends its next request there.
    pub(crate) async fn repeating<T, F>(&self, request: impl Fn() -> F + Send) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let repetitions = if self.runs_on == RunsOn::BackgroundThread { 2 } else { 0 };
        for _ in 0..repetitions {
            match request().await {
                Err(error) if error.is_transient() => {}
                result => return result,
            }
        }
        request().await
    }

    async fn get_once(&self, key: Path) -> Result<Option<Object>> {
        let Self { store, context, .. } = self.clone();
        self.run(async move {
            let failed = |error| context.explain(Action::Read, &error);
            let mut result = match store.get_opts(&key, GetOptions::default()).await {
                Err(error @ StoreError::NotFound { .. }) if !lacks_more_than_the_object(&error) => {
                    return Ok(None);
                }
                result => result.map_err(failed)?,
            };
            let (meta, origin) = (result.meta.clone(), result.extensions.remove().unwrap_or_default());
            if meta.size > MAX_SIZE {
                let text = format!("the object {key} in {} is too large to be a lock", context.place);
                return Err(Error::new(ErrorKind::ForeignData, text));
            }
            Ok(Some(Object { meta, origin, body: result.bytes().await.map_err(failed)?.into() }))
        })
        .await
    }

    /// Returns `None` if the condition does not hold (412), or another write is under way (409).
    pub(crate) async fn put(&self, key: Path, json: String, mode: PutMode) -> Result<Option<PutResult>> {
        let Self { store, context, .. } = self.clone();
        self.run(async move {
            let options = PutOptions { mode, ..PutOptions::default() };
            match store.put_opts(&key, json.into(), options).await {
                Err(error @ (StoreError::Precondition { .. } | StoreError::AlreadyExists { .. }))
                    if !lacks_more_than_the_object(&error) =>
                {
                    Ok(None)
                }
                result => result.map(Some).map_err(|error| context.explain(Action::Write, &error)),
            }
        })
        .await
    }

    /// Returns the keys directly below a prefix.
    pub(crate) async fn list(&self, prefix: Path) -> Result<Vec<Path>> {
        let Self { store, context, .. } = self.clone();
        self.run(async move {
            let list = store.list_with_delimiter(Some(&prefix)).await;
            let list = list.map_err(|error| context.explain(Action::List, &error))?;
            Ok(list.objects.into_iter().map(|object| object.location).collect())
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let is_background = self.thread.is_current();
        let _permit = if is_background { None } else { self.requests.acquire().await.ok() };
        let result = if is_background || self.runs_on == RunsOn::Caller {
            request.await
        } else {
            match AbortOnDropHandle::new(self.thread.runtime().spawn(request)).await {
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                result => result.map_err(|_| runtime_shut_down())?,
            }
        };
        self.is_failing.store(result.as_ref().is_err_and(Error::is_transient), Relaxed);
        result
    }
}

/// The `Debug` of a store may show its keys.
impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.context.place)
    }
}
