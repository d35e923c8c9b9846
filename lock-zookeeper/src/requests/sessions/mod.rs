mod monitor;
mod opener;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use lock_core::{
    Result,
    backend::{Claim, Mutex, SharedAttempt, reconnect_pause, round_trip_done},
};
use zookeeper_client::Error as DriverError;

use self::opener::SessionOpener;
use super::Session;
use crate::{
    ZookeeperOptions,
    connection::{connector::Connector, error},
    queue::entry::QueueEntry,
};

/// How many different session timeouts a program can alternate between without reopening sessions.
const MAX_RECURRING: usize = 8;

/// The sessions of a backend. Each lease duration gets as many sessions as its claims need.
///
/// Sessions are opened on demand and replaced when they end. They all run on the background thread, so a blocked
/// application cannot make them expire.
pub(crate) struct SessionPool {
    opener: Arc<SessionOpener>,
    slots: Mutex<Slots>,
}

struct Slots {
    by_timeout: BTreeMap<Duration, Vec<Slot>>,
    /// The session timeout that was needed last.
    latest: Duration,
    /// The timeouts of the most recently opened sessions, oldest first.
    recent: VecDeque<Duration>,
}

struct Slot {
    /// The last attempt to open a session.
    attempt: SharedAttempt<Arc<Session>>,
    /// How many attempts in a row failed before this one.
    failures: u32,
    /// Whether a session with the same timeout was opened recently. Such a session is kept while unused, because it
    /// will probably be needed again.
    is_recurring: bool,
}

type Opened = Result<Arc<Session>>;

impl SessionPool {
    /// Creates an empty pool. [`ready`](Self::ready) opens the first session, with a timeout that suits `lease`.
    pub(crate) fn new(connector: Connector, lease: Duration) -> Result<Self> {
        let latest = connector.session_timeout(lease)?;
        let slots = Mutex::new(Slots { by_timeout: BTreeMap::new(), latest, recent: VecDeque::new() });
        Ok(Self { opener: Arc::new(SessionOpener::new(connector)), slots })
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.opener.connector
    }

    pub(crate) fn options(&self) -> &ZookeeperOptions {
        &self.connector().options
    }

    pub(crate) fn queue_entry(&self, claim: &Claim) -> Arc<QueueEntry> {
        Arc::new(QueueEntry::new(&self.options().root, claim))
    }

    /// Sends a request, and repeats it once if the session has ended or the password has changed.
    pub(crate) async fn request<T, F>(&self, send: impl Fn() -> F + Send) -> Result<T>
    where
        F: Future<Output = Result<Result<T, DriverError>>> + Send,
    {
        let answer = match send().await? {
            Err(failure) if error::is_session_end(&failure) => send().await?,
            Err(DriverError::NoAuth) if self.authenticate().await => send().await?,
            answer => answer,
        };
        // Call `round_trip_done` to restart the caller's timeout, because an operation on a record takes several
        // requests.
        answer.inspect(|_| round_trip_done()).map_err(|failure| error::from_driver(&failure))
    }

    /// Returns the most recently requested session timeout.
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

    /// Returns the session that tracks this claim, or reserves space for the claim in a session with this lease
    /// duration.
    ///
    /// Dropping the future does not cancel the attempt to open a session, because other callers may be waiting for it.
    pub(crate) async fn session_with_room(&self, entry: &Arc<QueueEntry>, lease: Duration) -> Opened {
        if let Some(session) = self.session_of(entry) {
            return Ok(session);
        }
        self.open(self.opener.connector.session_timeout(lease)?, |session| session.claims.reserve(entry))
            .await
    }

    /// Returns the session that tracks this claim, or else any session with this lease duration.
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

    /// Closes the sessions that have no holders or waiters, and waits for the servers' confirmation. Closing a session
    /// also deletes any nodes whose release went unanswered.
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
                // The next iteration takes the session from its slot under the mutex, because the session could be
                // removed as unused in the meantime.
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
            // Sessions are filled in order, so the last session is the first to become unused when the load drops.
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
        // Close the unused sessions, which would otherwise stay alive indefinitely.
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
            // Skip a sleep of zero, which would still last until the timer's next tick.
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

    /// Returns `true` if the session has no claims, and no request in progress could add a claim.
    fn is_unused(&self) -> bool {
        self.attempt.look(|outcome| match outcome {
            Some(Ok(session)) => session.claims.is_empty() && Arc::strong_count(session) == 1,
            _ => false,
        })
    }

    /// Like [`is_unused`](Self::is_unused), but the session may have claims that are being deleted.
    fn is_idle(&self) -> bool {
        self.attempt.look(|outcome| match outcome {
            // Check the references first, because a request in progress can recreate an expired claim.
            Some(Ok(session)) => Arc::strong_count(session) == 1 && session.claims.have_all_expired(),
            _ => false,
        })
    }

    /// Returns the session if it is open.
    fn session(&self) -> Option<Arc<Session>> {
        self.attempt.look(|outcome| match outcome {
            Some(Ok(session)) if !session.has_ended() => Some(session.clone()),
            _ => None,
        })
    }

    /// Returns the number of consecutive failed attempts.
    fn failures(&self) -> u32 {
        self.attempt.look(|outcome| match outcome {
            Some(Err(_)) => self.failures.saturating_add(1),
            _ => 0,
        })
    }
}
