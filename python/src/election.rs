use std::sync::Arc;

use polylock::recipes::{self, Leader};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::{
    arguments::{Argument, text},
    call::Call,
    errors::{Failure, Result},
    guard::{Guard, Holder},
    lock::Lock,
    process_bound::ProcessBound,
};

/// An election. Its calls return a leader as its address and token.
#[pyclass(frozen)]
pub(crate) struct Election(Py<Lock>);

/// Follows the changes of the leader.
#[pyclass(frozen)]
pub(crate) struct Observer {
    lock: Py<Lock>,
    /// `None` until there is a connection.
    observer: ProcessBound<Arc<Mutex<Option<recipes::Observer>>>>,
}

#[pymethods]
impl Election {
    #[new]
    fn new(lock: Py<Lock>) -> Self {
        Self(lock)
    }

    /// The call returns a [`Guard`].
    fn campaign(&self, address: Argument<'_, '_>) -> PyResult<Call> {
        let address = text("address", address)?;
        Ok(self.0.get().call(async move |session, request| {
            let election = recipes::Election::new(request.lock(&session).await?);
            Ok(Guard::new(Holder::Leader(election.campaign(&address).await?), &session))
        })?)
    }

    fn leader(&self) -> Result<Call> {
        self.0.get().call(async |session, request| {
            Ok(recipes::Election::new(request.lock(&session).await?).leader().await?.map(fields))
        })
    }

    fn observe(&self, py: Python<'_>) -> Observer {
        Observer { lock: self.0.clone_ref(py), observer: ProcessBound::new(Arc::default()) }
    }
}

#[pymethods]
impl Observer {
    fn next(&self) -> Result<Call> {
        let observer = self.observer.get().ok_or_else(Failure::inherited)?.clone();
        self.lock.get().call(async move |session, request| {
            let election = recipes::Election::new(request.lock(&session).await?);
            let mut observer = observer.lock().await;
            let next = observer.get_or_insert_with(|| election.observe()).next();
            Ok(session.until_closed(next).await?.map(fields))
        })
    }
}

fn fields(leader: Leader) -> (String, u64) {
    (leader.address, leader.token.value())
}
