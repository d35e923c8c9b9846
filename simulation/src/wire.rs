use std::{
    collections::{HashMap, HashSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use lock_core::{
    Error, ErrorKind, Name, Result,
    backend::{Mutex, Owner},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    link::{Fate, Trip},
    machine::Machine,
    world::World,
};

/// Carries the requests of one process over the link of its machine.
///
/// Each request is a task of its own, so it can arrive after its caller has gone, and overtake others.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) world: Arc<World>,
    pub(crate) machine: Arc<Machine>,
    pub(crate) label: String,
    /// Cancelled when the process has ended.
    pub(crate) cut: CancellationToken,
    /// For each claim, the time at which its last abandoned request reaches the server.
    given_up: Mutex<HashMap<Owner, Instant>>,
    /// The names whose latest request was denied.
    denied: Mutex<HashSet<Name>>,
}

/// A drop guard for a request. If the request is abandoned, later requests of the same claims arrive after it.
struct Unanswered<'a> {
    wire: &'a Wire,
    claims: &'a [Owner],
    arrival: Instant,
}

impl Wire {
    pub(crate) fn new(world: Arc<World>, machine: Arc<Machine>, label: String) -> Arc<Self> {
        let (given_up, denied) = Default::default();
        Arc::new(Self { world, machine, label, cut: CancellationToken::new(), given_up, denied })
    }

    /// Returns `true` if the latest request for the lock that stores this job's pause was denied.
    pub(crate) fn was_denied_the_pause_of(&self, job: &Name) -> bool {
        self.denied
            .lock()
            .iter()
            .any(|name| name.as_str().strip_suffix(".polylock-pause") == Some(job.as_str()))
    }

    /// Runs `request` on the server, unless a fault drops or duplicates it. The request arrives after all abandoned
    /// requests of `claims`, as law 7 requires of a backend.
    pub(crate) async fn send<T: Send + 'static>(
        &self,
        name: &Name,
        claims: &[Owner],
        request: impl Fn(&World) -> T + Send + 'static,
    ) -> Result<T> {
        let Some(link) = &self.machine.link else { return Ok(request(&self.world)) };
        self.machine.clock.running().await;
        if self.cut.is_cancelled() {
            return pending().await;
        }
        let Trip { fate, there, back } = link.lock().next_trip();
        if fate != Fate::Answered {
            self.world.count(|counts| counts.faulty_requests += 1);
            self.world.log(name, || format!("a request of {} is {fate:?}", self.label));
        }
        if fate == Fate::Refused(ErrorKind::Denied) {
            self.denied.lock().insert(name.clone());
        } else {
            self.denied.lock().remove(name);
        }
        match fate {
            Fate::Lost => return pending().await,
            Fate::Refused(kind) => {
                self.machine.clock.sleep(there + back).await;
                return Err(Error::new(kind, "refused"));
            }
            _ => {}
        }
        let mut unanswered = Unanswered { wire: self, claims, arrival: self.arrival(claims, there) };
        let (world, arrival, (answer, answered)) =
            (self.world.clone(), unanswered.arrival, oneshot::channel());
        tokio::spawn(async move {
            sleep_until(arrival).await;
            if fate == Fate::Repeated {
                request(&world);
            }
            let result = request(&world);
            sleep(back).await;
            // Ignore the error, because the caller may have stopped waiting for the answer.
            let _ = answer.send(result);
        });
        let answer = answered.await;
        self.machine.clock.running().await;
        match answer {
            _ if fate == Fate::AnswerLost || self.cut.is_cancelled() => pending().await,
            Ok(answer) if fate != Fate::ConnectionBroken => {
                unanswered.claims = &[];
                Ok(answer)
            }
            _ => Err(Error::new(ErrorKind::Unavailable, "the connection broke")),
        }
    }

    /// Carries a notification of the server, which may be late or lost like an answer.
    pub(crate) async fn notification(&self, name: &Name) -> Result<()> {
        self.send(name, &[], |_| ()).await
    }

    fn arrival(&self, claims: &[Owner], there: Duration) -> Instant {
        let given_up = self.given_up.lock();
        // Arrive at least a millisecond after the abandoned requests, because timers that end in the same millisecond
        // fire in any order.
        let earliest =
            claims.iter().filter_map(|claim| Some(*given_up.get(claim)? + Duration::from_millis(1)));
        earliest.fold(Instant::now() + there, Instant::max)
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let mut given_up = self.wire.given_up.lock();
        for claim in self.claims {
            let last = given_up.entry(*claim).or_insert(self.arrival);
            *last = self.arrival.max(*last);
        }
    }
}
