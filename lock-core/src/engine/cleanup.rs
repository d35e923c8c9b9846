use std::sync::{Arc, atomic::Ordering::Relaxed};

use tokio::{
    runtime::Handle,
    sync::mpsc::{self, UnboundedReceiver, UnboundedSender},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use tracing::{debug, warn};

use super::{
    delivery::Delivery,
    flow::{BackgroundRelease, BackgroundReleases, Flow, GivenUp, ReleaseIn},
    requests::Requests,
    shutdown::{LiveClaim, Shutdown},
};
use crate::{
    Error, ErrorKind, Result,
    backend::{Claim, Moment, Release},
};

/// Releases claims in the background that were dropped, interrupted or given up.
#[derive(Debug)]
pub(crate) struct Cleanup {
    queue: UnboundedSender<ToRelease>,
    pub(crate) pending: Arc<BackgroundReleases>,
    flow: Arc<Flow>,
    pub(crate) shutdown: Arc<Shutdown>,
    tasks: TaskTracker,
}

/// A claim that is released in the background when this is dropped.
///
/// It is owned first by the future that acquires, from before the first request, then by the guard, then by
/// the future that releases. So nothing that is cancelled or dropped leaves a claim on the server. The drop
/// only sends to a channel: it does no I/O, spawns nothing and needs no runtime. It waits only if the
/// application's runtime drops it while it shuts down: see [`Shutdown`]. A claim that was never sent needs no
/// release.
#[derive(Debug)]
pub(crate) struct ReleaseOnDrop {
    pub(crate) claim: Claim,
    pub(crate) delivery: Delivery,
    /// Locked while a renewal is in flight: a backend gets one request of a claim at a time.
    renewing: Option<Arc<tokio::sync::Mutex<()>>>,
    cleanup: Arc<Cleanup>,
    /// `Locks::close` waits until it is dropped.
    token: TaskTrackerToken,
    _live: LiveClaim,
}

/// A claim on its way to the task that releases.
#[derive(Debug)]
struct ToRelease {
    claim: Claim,
    in_doubt: bool,
    renewing: Option<Arc<tokio::sync::Mutex<()>>>,
    pending: BackgroundRelease,
    /// `None` if the claim has held the lock.
    given_up: Option<GivenUp>,
    _token: TaskTrackerToken,
}

impl Cleanup {
    /// Starts the task that releases, on the background runtime.
    pub(crate) fn start(
        requests: Arc<Requests>,
        tasks: TaskTracker,
        application: Handle,
        background: &Handle,
    ) -> Arc<Self> {
        let (queue, queued) = mpsc::unbounded_channel();
        let pending = Arc::<BackgroundReleases>::default();
        let (shutdown, running) = Shutdown::watch(&requests, pending.clone(), &application, background);
        let flow = requests.flow.clone();
        let releaser = Releaser { requests, application, shutdown: shutdown.clone() };
        let releasing = release_all(releaser, tasks.clone(), queued, pending.clone());
        background.spawn(async move {
            releasing.await;
            drop(running);
        });
        Arc::new(Self { queue, pending, flow, shutdown, tasks })
    }
}

impl ReleaseOnDrop {
    pub(crate) fn new(claim: Claim, cleanup: Arc<Cleanup>) -> Self {
        let (token, _live) = (cleanup.tasks.token(), LiveClaim::new(&cleanup.shutdown));
        Self { claim, delivery: Delivery::default(), renewing: None, cleanup, token, _live }
    }

    /// From now on the claim is renewed. It is released only between renewals.
    pub(crate) fn set_renewal_mutex(&mut self, renewing: Arc<tokio::sync::Mutex<()>>) {
        self.renewing = Some(renewing);
    }

    /// Needs no release, because the server answered that the claim is not there. But a request to acquire
    /// that was given up may still arrive, and then it is released.
    pub(crate) fn absent(mut self) {
        self.delivery.absent();
    }

    /// Needs no release any more, because one was answered.
    pub(crate) fn released(mut self) {
        self.delivery.is_sent = false;
    }

    /// Releases the claim and waits for the answer. Without one in time, the release goes on in the
    /// background.
    pub(crate) async fn release(self, requests: &Requests) -> Result<Release> {
        let until = requests.clock.now() + requests.timeout;
        let answer = tokio::select! {
            biased;
            answer = release_between_renewals(requests, &self.claim, self.renewing.as_deref(), until, ReleaseIn::Caller) => answer,
            // The clock may have stopped with the runtime.
            () = self.cleanup.queue.closed() => Err(no_runtime()),
        };
        if answer.is_ok() {
            self.released();
        }
        answer
    }
}

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        if !self.delivery.is_sent {
            return;
        }
        // If the runtime that releases has shut down, the server removes the claim when its lease ends.
        let _ = self.cleanup.queue.send(ToRelease {
            claim: self.claim.clone(),
            in_doubt: self.delivery.is_in_doubt,
            given_up: self.renewing.is_none().then(|| self.cleanup.flow.give_up(&self.claim.name)),
            renewing: self.renewing.take(),
            pending: BackgroundRelease::new(&self.cleanup.pending, &self.claim.name),
            _token: self.token.clone(),
        });
    }
}

/// What a release in the background needs.
#[derive(Clone, Debug)]
struct Releaser {
    requests: Arc<Requests>,
    application: Handle,
    shutdown: Arc<Shutdown>,
}

/// Releases what was abandoned, until nobody is left who could abandon a claim. Then closes the backend.
async fn release_all(
    releaser: Releaser,
    tasks: TaskTracker,
    mut queue: UnboundedReceiver<ToRelease>,
    pending: Arc<BackgroundReleases>,
) {
    while let Some(claim) = queue.recv().await {
        tasks.spawn(releaser.clone().release(claim));
    }
    pending.none().await;
    releaser.requests.close().await;
}

impl Releaser {
    async fn release(self, to_release: ToRelease) {
        let ToRelease { claim, in_doubt, renewing, mut pending, given_up, .. } = to_release;
        let clock = &self.requests.clock;
        // The last request that can have extended the lease was sent before now.
        let lease_over = clock.now() + claim.lease;
        let was_held = renewing.is_some();
        let is_over = async {
            // A release that hangs, as on a locked row, must not hold back the claims of other locks for a whole lease.
            if given_up.is_some() {
                clock.sleep_until(lease_over.min(clock.now() + 2 * self.requests.timeout)).await;
            }
            drop(given_up);
            clock.sleep_until(lease_over).await;
        };
        let released = tokio::select! {
            biased;
            released = async {
                let _turn = self.requests.flow.name_turn(&claim, &pending, lease_over).await;
                debug!(name = %claim.name, owner = ?claim.owner, "releasing a claim in the background");
                self.request(claim.clone(), renewing, in_doubt, lease_over).await
            } => released,
            () = is_over => {
                Err(Error::new(ErrorKind::Timeout, "the server did not answer before the lease ended"))
            }
        };
        match released {
            Ok(_) => {}
            Err(error) if !was_held && !error.is_worth_retrying() => {
                debug!(name = %claim.name, %error, "the server refused the claim and its release");
            }
            Err(error) => {
                let (name, owner) = (&claim.name, &claim.owner);
                warn!(%name, ?owner, %error, "could not release the lock; it may stay taken until its lease ends");
                self.requests.counters.abandoned.fetch_add(1, Relaxed);
                pending.give_up();
            }
        }
    }

    async fn request(
        &self,
        claim: Claim,
        renewing: Option<Arc<tokio::sync::Mutex<()>>>,
        in_doubt: bool,
        until: Moment,
    ) -> Result<Release> {
        let request = |place: ReleaseIn| {
            let (requests, claim, renewing) = (self.requests.clone(), claim.clone(), renewing.clone());
            async move { release_between_renewals(&requests, &claim, renewing.as_deref(), until, place).await }
        };
        if in_doubt {
            // The unanswered request is on a connection of the application's runtime. Only a release on the
            // same connection is certain to come after it.
            let release = self.application.spawn(request(ReleaseIn::Application));
            tokio::select! {
                biased;
                // That runtime sends nothing more, and may drop the task only after it has waited for this release.
                () = self.shutdown.begun() => {}
                answer = release => if let Ok(answer) = answer {
                    return answer;
                },
            }
        }
        request(ReleaseIn::Background).await
    }
}

/// Waits until no renewal of the claim is in flight, and releases it. The wait is short, because a renewal is
/// dropped when its guard ends.
async fn release_between_renewals(
    requests: &Requests,
    claim: &Claim,
    renewing: Option<&tokio::sync::Mutex<()>>,
    until: Moment,
    place: ReleaseIn,
) -> Result<Release> {
    let _no_renewal = match renewing {
        Some(renewing) => Some(renewing.lock().await),
        None => None,
    };
    // In the background, the release of a lock that was held is repeated even if the server refuses it: the
    // user may get the permission back.
    let despite_refusals = renewing.is_some() && place != ReleaseIn::Caller;
    requests.release_until_answered(claim, until, despite_refusals, place).await
}

fn no_runtime() -> Error {
    let text =
        "the runtime in which the locks were opened has shut down; the lock stays taken until its lease ends";
    Error::new(ErrorKind::NoRuntime, text)
}
