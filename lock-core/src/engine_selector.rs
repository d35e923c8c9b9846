//! Chooses the engine that serves a caller.

use std::{ops::Deref, sync::Arc, time::Duration};

use tokio::runtime::Handle;

use crate::{Name, engine::Engine};

/// The engines behind a [`Locks`](crate::Locks). This type dereferences to the engine that serves the current runtime.
///
/// There is only one engine, unless a test opened a memory store on paused time. Following that time requires an engine
/// whose tasks all run on the test's runtime, and therefore end with the test. But other tests may share the `Locks`
/// through a `static`, so they get a regular engine on the same store.
#[derive(Debug)]
pub(crate) struct EngineSelector {
    regular: Arc<Engine>,
    paused: Option<Arc<Engine>>,
}

impl EngineSelector {
    pub(crate) fn new(regular: Engine, paused: Option<Engine>) -> Self {
        Self { regular: Arc::new(regular), paused: paused.map(Arc::new) }
    }

    /// Closes every engine, and returns the names whose release was not confirmed.
    pub(crate) async fn close(&self, timeout: Duration) -> Vec<Name> {
        let Some(paused) = &self.paused else { return self.regular.close(timeout).await };
        let (mut unconfirmed, more) = tokio::join!(self.regular.close(timeout), paused.close(timeout));
        unconfirmed.extend(more);
        unconfirmed
    }
}

impl Deref for EngineSelector {
    type Target = Arc<Engine>;

    fn deref(&self) -> &Arc<Engine> {
        self.paused.as_ref().filter(|paused| is_current(&paused.application)).unwrap_or(&self.regular)
    }
}

fn is_current(runtime: &Handle) -> bool {
    Handle::try_current().is_ok_and(|current| current.id() == runtime.id())
}
