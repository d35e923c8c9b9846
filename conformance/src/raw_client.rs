use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lock_core::{
    ErrorKind, FencingToken, Name,
    backend::{
        Attempt, Backend, Busy, Claim, Grant, Notification, Owner, RecordWrite, Release, Renewal, Written,
    },
};

use crate::{Fixture, failure::Failure, history::History, link::Link, sent_claims::SentClaims};

/// How much longer than expected anything may take on a busy machine.
pub(crate) const SLACK: Duration = Duration::from_secs(30);

/// A client that calls a backend directly, bypassing the engine. It has its own link, and helpers that check for
/// expected answers.
#[derive(Debug)]
pub(crate) struct RawClient {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) link: Link,
    pub(crate) history: Arc<History>,
    pub(crate) sent: Arc<SentClaims>,
}

impl RawClient {
    /// Returns a second handle to this client. The handle works until the original client is dropped.
    pub(crate) fn handle(&self) -> Self {
        Self {
            backend: self.backend.clone(),
            link: self.link.handle(),
            history: self.history.clone(),
            sent: self.sent.clone(),
        }
    }

    /// Sends one acquire. As in the engine, only the first request of a claim is [fresh](Claim::fresh).
    pub(crate) async fn acquire(&self, claim: &Claim) -> lock_core::Result<Attempt> {
        self.backend.acquire(&claim.clone().fresh(self.sent.note_request(claim))).await
    }

    /// Returns the notification for a claim that must wait. A backend may subscribe only on the second request.
    pub(crate) async fn notification(&self, claim: &Claim) -> Result<Notification, Failure> {
        for _ in 0..2 {
            if let Some(notification) = self.busy(claim).await?.notification {
                return Ok(notification);
            }
        }
        Err(Failure::new("push was promised, but there is no notification"))
    }

    /// Pretends that the claim's first request was lost on its way, so that the next one is a retry.
    pub(crate) fn lose_first_request(&self, claim: &Claim) {
        self.sent.note_request(claim);
    }

    /// Reads the lock's status, if the backend supports that. On a store without timestamps, a client starts to count
    /// down a lease only when it first reads the lock.
    pub(crate) async fn look_at(&self, name: &Name) {
        let _ = self.backend.status(name).await;
    }

    /// Retries a request until the server answers, as the engine does. A connection may time out on a loaded machine.
    pub(crate) async fn answer<T, F>(&self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = lock_core::Result<T>>,
    {
        let began = Instant::now();
        loop {
            match request().await {
                Err(error) if error.is_transient() && began.elapsed() < SLACK => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                answer => return Ok(answer?),
            }
        }
    }

    /// Sends an acquire that may get either answer, and retries after transient errors.
    pub(crate) async fn attempt(&self, claim: &Claim) -> Result<Attempt, Failure> {
        self.answer(|| self.acquire(claim)).await
    }

    /// Acquires a claim that must be granted.
    #[track_caller]
    pub(crate) fn held<'a>(
        &'a self,
        claim: &Claim,
    ) -> impl Future<Output = Result<Grant, Failure>> + use<'a> {
        let (claim, unexpected) = (claim.clone(), Failure::new("expected Held from `acquire`"));
        async move {
            let answer = self.attempt(&claim).await?;
            self.history.step();
            match answer {
                Attempt::Held(grant) => Ok(grant),
                other => Err(unexpected.but(&other)),
            }
        }
    }

    /// Sends an acquire, and fails unless the lock is busy.
    #[track_caller]
    pub(crate) fn busy<'a>(&'a self, claim: &Claim) -> impl Future<Output = Result<Busy, Failure>> + use<'a> {
        let (claim, unexpected) = (claim.clone(), Failure::new("expected Busy from `acquire`"));
        async move {
            let answer = self.attempt(&claim).await?;
            self.history.step();
            match answer {
                Attempt::Busy(busy) => Ok(busy),
                other => Err(unexpected.but(&other)),
            }
        }
    }

    /// Repeats an acquire until the claim is granted. The pause between attempts grows with the server's response time,
    /// because other cases share the server.
    pub(crate) fn held_eventually<'a>(
        &'a self,
        claim: &Claim,
    ) -> impl Future<Output = Result<Grant, Failure>> + use<'a> {
        let claim = claim.clone();
        async move {
            loop {
                let asked = Instant::now();
                if let Attempt::Held(grant) = self.attempt(&claim).await? {
                    return Ok(grant);
                }
                let pause = (4 * asked.elapsed()).clamp(Duration::from_millis(1), Duration::from_millis(20));
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Renews the claim, and retries after transient errors.
    pub(crate) async fn renew(&self, claim: &Claim) -> Result<Renewal, Failure> {
        let answer = self.answer(|| self.backend.renew(claim)).await?;
        if matches!(answer, Renewal::Kept(_)) {
            self.sent.note_request(claim);
        }
        self.history.step();
        Ok(answer)
    }

    /// Raises the lock's tokens above `floor`. Returns `false` if the backend does not support that.
    pub(crate) async fn raise_token(&self, name: &Name, floor: u64) -> Result<bool, Failure> {
        let request = || async move {
            match self.backend.raise_token(name, FencingToken::new(floor)).await {
                Err(error) if error.kind() == ErrorKind::Unsupported => Ok(false),
                answer => answer.map(|()| true),
            }
        };
        self.answer(request).await
    }

    /// Evicts a holder, and retries after transient errors.
    pub(crate) async fn evict(&self, name: &Name, owner: Owner) -> Result<bool, Failure> {
        self.answer(|| self.backend.evict(name, owner)).await
    }

    /// Writes a record, and retries after transient errors.
    pub(crate) async fn write_record(&self, claim: &Claim, write: &RecordWrite) -> Result<Written, Failure> {
        self.answer(|| self.backend.write_record(claim, write)).await
    }

    /// Releases the claim, and retries after transient errors.
    pub(crate) async fn release_with_retries(&self, claim: &Claim) -> Result<Release, Failure> {
        self.sent.note_release(claim);
        self.answer(|| self.backend.release(claim)).await
    }

    /// Releases the claim without retrying, because a retry could turn `Removed` into `Absent`.
    pub(crate) async fn release(&self, claim: &Claim) -> Result<Release, Failure> {
        self.sent.note_release(claim);
        let answer = self.backend.release(claim).await?;
        self.history.step();
        Ok(answer)
    }
}

/// Connects, and tries again for as long as a busy machine may need.
pub(crate) async fn connect(fixture: &dyn Fixture, url: &str) -> lock_core::Result<Arc<dyn Backend>> {
    let began = Instant::now();
    loop {
        match fixture.connect(url).await {
            Err(error) if error.is_transient() && began.elapsed() < SLACK => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            connected => return Ok(connected?.into()),
        }
    }
}
