use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use lock_core::{
    Result,
    backend::{Mutex, SharedAttempt, reconnect_pause},
};

use crate::{
    connector::Connector, error, queue_entry::QueueEntry, session::Session, session_opener::SessionOpener,
};

/// How many session timeouts a program can use in turn without opening a session each time.
const MAX_RECURRING: usize = 8;

/// The sessions of a backend: for each length of lease, as many as its claims need.
///
/// A session is opened when it is needed, and another one when it has ended. All sessions live on the
/// background thread, so no task of the application can keep them from being renewed.
pub(crate) struct SessionPool {
    opener: Arc<SessionOpener>,
    slots: Mutex<Slots>,
}

struct Slots {
    by_timeout: BTreeMap<Duration, Vec<Slot>>,
    /// The session timeout that was needed last.
    latest: Duration,
    /// The timeouts of the sessions that were opened last, the oldest first.
    recent: VecDeque<Duration>,
}

struct Slot {
    /// The last attempt to open a session.
    attempt: SharedAttempt<Arc<Session>>,
    /// How many attempts in a row failed before this one.
    failures: u32,
    /// Whether the session replaces a recent one with the same timeout. It will probably be needed again.
    is_recurring: bool,
}

type Opened = Result<Arc<Session>>;

impl SessionPool {
    /// Makes a pool without any session. [`ready`](Self::ready) opens the first one, for this lease.
    pub(crate) fn new(connector: Connector, lease: Duration) -> Result<Self> {
        let latest = connector.session_timeout(lease)?;
        let slots = Mutex::new(Slots { by_timeout: BTreeMap::new(), latest, recent: VecDeque::new() });
        Ok(Self { opener: Arc::new(SessionOpener::new(connector)), slots })
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.opener.connector
    }

    /// The session timeout that was requested last.
    pub(crate) fn latest_timeout(&self) -> Duration {
        self.slots.lock().latest
    }

    /// Waits until a session is connected, and returns it.
    pub(crate) async fn ready(&self) -> Opened {
        loop {
            let session = self.open(self.latest_timeout(), |_| true).await?;
            match session.connected().await {
                Err(failure) if error::is_session_end(&failure) => {}
                answer => return answer.map(|()| session).map_err(|failure| error::from_driver(&failure)),
            }
        }
    }

    /// Returns the session that has this claim, or else one with room for it and with leases of this length.
    ///
    /// Dropping the future does not stop the attempt to open a session, because others may wait for it.
    pub(crate) async fn session_with_room(&self, entry: &Arc<QueueEntry>, lease: Duration) -> Opened {
        if let Some(session) = self.session_of(entry) {
            return Ok(session);
        }
        self.open(self.opener.connector.session_timeout(lease)?, |session| session.claims.reserve(entry))
            .await
    }

    /// Returns the session that has this claim, or else any one with leases of this length.
    pub(crate) async fn session(&self, entry: &QueueEntry, lease: Duration) -> Opened {
        if let Some(session) = self.session_of(entry) {
            return Ok(session);
        }
        self.open(self.opener.connector.session_timeout(lease)?, |_| true).await
    }

    /// Authenticates again after a denied request, because the password may have changed. Returns `false` if
    /// the servers know the current password already.
    pub(crate) async fn authenticate(&self) -> bool {
        let Ok(credentials) = self.opener.connector.credentials().await else { return false };
        let open: Vec<_> =
            self.slots.lock().by_timeout.values().flatten().filter_map(Slot::session).collect();
        let mut accepted = false;
        for session in open {
            accepted |= session.connection().authenticate(&credentials).await;
        }
        accepted
    }

    /// Closes the sessions in which no claim is held or waits, and waits until the servers have confirmed that. They
    /// delete the nodes whose release was not answered.
    pub(crate) async fn close(&self) {
        let mut closing = Vec::new();
        for same in self.slots.lock().by_timeout.values_mut() {
            let idle = same.extract_if(.., |slot| slot.is_idle());
            closing.extend(idle.filter_map(|slot| slot.session()?.connection().closed()));
        }
        for closed in closing {
            closed.cancelled().await;
        }
    }

    fn session_of(&self, entry: &QueueEntry) -> Option<Arc<Session>> {
        let slots = self.slots.lock();
        let mut all = slots.by_timeout.values().flatten();
        all.find_map(|slot| slot.session().filter(|session| session.claims.contains(entry)))
    }

    async fn open(&self, timeout: Duration, fits: impl Fn(&Session) -> bool + Send) -> Opened {
        loop {
            match self.current(timeout, &fits) {
                Ok(session) => return Ok(session),
                // The next round takes the session from its slot, under the lock. Until then it could be
                // closed as unused.
                Err(attempt) => drop(attempt.wait().await?),
            }
        }
    }

    /// Returns an open session that fits, or else the attempt to wait for.
    fn current(
        &self,
        timeout: Duration,
        fits: impl Fn(&Session) -> bool,
    ) -> Result<Arc<Session>, SharedAttempt<Arc<Session>>> {
        let mut slots = self.slots.lock();
        slots.latest = timeout;
        let same = slots.by_timeout.entry(timeout).or_default();
        if let Some(session) = same.iter().find_map(|slot| slot.session().filter(|session| fits(session))) {
            // Sessions are filled in order. So the last one becomes unused when there are fewer claims again.
            if same.len() > 1 && session.claims.is_half_empty() && same.last().is_some_and(Slot::is_unused) {
                same.pop();
            }
            return Ok(session);
        }
        if let Some(slot) = same.iter().find(|slot| slot.is_opening()) {
            return Err(slot.attempt.clone());
        }
        let failures = same.iter().map(Slot::failures).max().unwrap_or(0);
        let is_only = same.iter().all(|slot| slot.session().is_none());
        let Slots { by_timeout, recent, .. } = &mut *slots;
        let is_recurring = is_only && recent.contains(&timeout);
        if recent.len() == MAX_RECURRING {
            recent.pop_front();
        }
        recent.push_back(timeout);
        // Closes the sessions that nobody uses. Otherwise they would be kept alive for nothing.
        by_timeout.retain(|timeout, same| {
            let is_needed = |slot: &Slot| !slot.is_unused() || slot.is_recurring && recent.contains(timeout);
            same.retain(|slot| slot.is_opening() || slot.session().is_some() && is_needed(slot));
            !same.is_empty()
        });
        let attempt = self.start_opening(timeout, reconnect_pause(failures));
        by_timeout.entry(timeout).or_default().push(Slot {
            attempt: attempt.clone(),
            failures,
            is_recurring,
        });
        Err(attempt)
    }

    /// Opens a session in a task of its own. The task ends early when nobody is left to use the session.
    fn start_opening(&self, timeout: Duration, pause: Duration) -> SharedAttempt<Arc<Session>> {
        let opener = self.opener.clone();
        SharedAttempt::start(self.opener.connector.background(), async move {
            // Even a pause of zero would last until the next tick of the timer.
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            opener.open(timeout).await
        })
    }
}

impl Slot {
    fn is_opening(&self) -> bool {
        self.attempt.look(|outcome| outcome.is_none())
    }

    /// Returns `true` if the session has no claims, and no request is under way that could add one.
    fn is_unused(&self) -> bool {
        self.attempt.look(|outcome| match outcome {
            Some(Ok(session)) => session.claims.is_empty() && Arc::strong_count(session) == 1,
            _ => false,
        })
    }

    /// Like [`is_unused`](Self::is_unused), but the session may have claims that are being deleted.
    fn is_idle(&self) -> bool {
        self.attempt.look(|outcome| match outcome {
            // In this order, because a request that is under way can create an expired claim again.
            Some(Ok(session)) => Arc::strong_count(session) == 1 && session.claims.have_all_expired(),
            _ => false,
        })
    }

    /// The session, if it is open.
    fn session(&self) -> Option<Arc<Session>> {
        self.attempt.look(|outcome| match outcome {
            Some(Ok(session)) if !session.has_ended() => Some(session.clone()),
            _ => None,
        })
    }

    /// How many attempts in a row have failed.
    fn failures(&self) -> u32 {
        self.attempt.look(|outcome| match outcome {
            Some(Err(_)) => self.failures.saturating_add(1),
            _ => 0,
        })
    }
}
