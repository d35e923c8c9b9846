//! The server, and the backends that reach it over a [`Wire`].

mod batched;
mod documents;
mod memory;
mod observed;

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use lock_core::{Result, backend::Backend, memory::Memory};

use self::{batched::Requests, documents::Documents, memory::RemoteMemory, observed::Observed};
use crate::{
    machine::Machine,
    plan::{Plan, ServerKind},
    wire::Wire,
};

/// A run uses one of its two stores.
pub(crate) struct Server {
    pub(crate) machine: Arc<Machine>,
    memory: Memory,
    documents: Documents,
}

impl Server {
    pub(crate) fn new(plan: &Plan) -> Self {
        let machine = Machine::of_the_server(plan);
        let memory = Memory::with_clock(Arc::new(machine.clock.clone()));
        Self { machine, memory, documents: Documents::default() }
    }
}

pub(crate) fn connect(wire: &Arc<Wire>) -> Result<impl Backend + use<>> {
    let backend: Box<dyn Backend> = match wire.world.plan.server {
        ServerKind::Memory => Box::new(RemoteMemory { wire: wire.clone(), batches: None }),
        ServerKind::Batches => {
            Box::new(RemoteMemory { wire: wire.clone(), batches: Some(Requests::batches(wire)?) })
        }
        ServerKind::PolledDocuments | ServerKind::WatchedDocuments => Box::new(documents::backend(wire)),
    };
    Ok(Observed { backend, wire: wire.clone() })
}

/// Polls a future once, without waiting for it.
pub(crate) fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// The answer to a request on the server's own machine.
pub(crate) fn immediately<T>(request: impl Future<Output = T>) -> T {
    match poll_once(request) {
        Poll::Ready(answer) => answer,
        Poll::Pending => panic!("a request on the server's own machine has to wait"),
    }
}
