use std::sync::Arc;

use lock_core::{
    Result,
    backend::{Attempt, Batch, Batches, Claim, Grant, Release},
};

use super::{acquire, release};
use crate::{wire::Wire, world::World};

/// Sends acquires of free locks and releases to `Memory` in one request.
#[derive(Debug)]
pub(crate) struct Requests<const IN_HALVES: bool>(Arc<Wire>);

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Acquire(Claim),
    Release(Claim),
}

#[derive(Debug)]
pub(crate) enum Answer {
    Held(Grant),
    Released(Release),
}

impl<const IN_HALVES: bool> Requests<IN_HALVES> {
    pub(crate) fn batches(wire: &Arc<Wire>) -> Result<Batches<Self>> {
        Batches::with_clock(Self(wire.clone()), Arc::new(wire.machine.clock.clone()))
    }
}

impl<const IN_HALVES: bool> Batch for Requests<IN_HALVES> {
    type Request = Request;
    type Answer = Answer;

    const UNDER_WAY: usize = 1;
    const IN_HALVES: bool = IN_HALVES;

    fn fits(&self, batch: &[Request], _next: &Request) -> bool {
        batch.len() < 63
    }

    async fn send(&self, requests: &[Request]) -> Result<Vec<Option<Answer>>> {
        let claims: Vec<_> = requests.iter().map(|request| request.claim().owner).collect();
        let sent = requests.to_vec();
        let answer_all = move |world: &World| sent.iter().map(|request| request.answer(world)).collect();
        self.0.send(&requests[0].claim().name, &claims, answer_all).await
    }
}

impl Request {
    pub(super) fn claim(&self) -> &Claim {
        let (Self::Acquire(claim) | Self::Release(claim)) = self;
        claim
    }

    fn answer(&self, world: &World) -> Option<Answer> {
        match self {
            Self::Acquire(claim) => match acquire(world, &claim.clone().queued(false)) {
                Ok(Attempt::Held(grant)) => Some(Answer::Held(grant)),
                _ => None,
            },
            Self::Release(claim) => release(world, claim).ok().map(Answer::Released),
        }
    }
}
