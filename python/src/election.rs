use std::sync::Arc;

use polylock::{
    backend::Moment,
    recipes::{self, Election, Leader},
};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::{
    arguments::{Argument, text},
    call::{Call, Kind},
    errors::Result,
    guard::{Guard, Holder},
    lock::Lock,
    process_bound::PerProcess,
};

/// Follows the changes of the leader.
#[pyclass(frozen)]
pub(crate) struct Observer {
    /// `None` until there is a connection.
    observer: PerProcess<Arc<Mutex<Option<recipes::Observer>>>>,
    lock: Py<Lock>,
}

/// Returns a call that waits for the leadership, and resolves to a [`Guard`].
#[pyfunction]
pub(crate) fn campaign(lock: &Lock, address: Argument<'_, '_>) -> PyResult<Call> {
    let address = text("address", address)?;
    Ok(lock.claim(async move |session, request| {
        let since = Moment::now();
        let lock = request.lock_to_wait_for(&session).await?;
        let guard = request.acquire(&lock, since).await?;
        let leadership = Election::new(lock).lead(guard, &address).await?;
        Ok(Guard::new(Holder::Leader(leadership), &session, request.is_for_job))
    })?)
}

/// Returns a call that resolves to the leader's address and token, if there is a leader.
#[pyfunction]
pub(crate) fn leader(lock: &Lock) -> Result<Call> {
    lock.ask(async |lock| Ok(Election::new(lock).leader().await?.map(fields)))
}

#[pymethods]
impl Observer {
    #[new]
    fn new(lock: Py<Lock>) -> Self {
        Self { observer: PerProcess::new(), lock }
    }

    fn next(&self) -> Result<Call> {
        let observer = self.observer.get_or_init(Arc::default);
        self.lock.get().call(Kind::Idle, async move |session, request| {
            let election = Election::new(request.lock(&session).await?);
            let mut observer = observer.lock().await;
            Ok(observer.get_or_insert_with(|| election.observe()).next().await?.map(fields))
        })
    }
}

fn fields(leader: Leader) -> (String, u64) {
    (leader.address, leader.token.value())
}
