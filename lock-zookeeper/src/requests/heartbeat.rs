use std::time::Duration;

use lock_core::backend::{Moment, Mutex};
use tokio::{runtime::Handle, sync::watch};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use super::answers::allow_existing;

/// How long further renewals may share an unanswered heartbeat, so that a burst of renewals costs few writes.
const SHARED_FOR: Duration = Duration::from_millis(20);

/// Proves that a session is alive by writing to a dedicated node. A write succeeds only if the leader accepts it.
///
/// A read or a ping would prove nothing, because a server that is cut off from the leader keeps answering them for a
/// while, without knowing whether the session has expired. Writing to a claim's node instead would wake the next
/// waiter.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    path: String,
    acls: Acls<'static>,
    shared_for: Duration,
    /// The session's runtime. The caller's runtime may shut down before the answer arrives.
    runtime: Handle,
    last: Mutex<Option<SentHeartbeat>>,
}

/// A heartbeat that was sent.
#[derive(Clone, Debug)]
pub(crate) struct SentHeartbeat {
    since: Moment,
    answer: watch::Receiver<Option<Result<(), Error>>>,
}

impl Heartbeat {
    /// Creates a heartbeat that writes to the node at `path`. Must be called on the session's runtime.
    pub(crate) fn new(path: String, acls: Acls<'static>, session_timeout: Duration) -> Self {
        let shared_for = SHARED_FOR.min(session_timeout / 30);
        Self { path, acls, shared_for, runtime: Handle::current(), last: Mutex::default() }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) async fn create_node(&self, client: &Client) -> Result<(), Error> {
        create(client, &self.path, self.acls).await
    }

    /// Sends a heartbeat on a new connection. It shares no earlier one, which the old connection may never answer.
    pub(crate) fn restart(&self, client: &Client) {
        self.last.lock().take();
        self.send(client);
    }

    /// Sends a heartbeat, or shares a very recent heartbeat that is still unanswered. The server answers the heartbeat
    /// before any later request of this client.
    pub(crate) fn send(&self, client: &Client) -> SentHeartbeat {
        let mut last = self.last.lock();
        let can_be_shared =
            |last: &&SentHeartbeat| last.is_pending() && Moment::now() < last.since + self.shared_for;
        if let Some(last) = last.as_ref().filter(can_be_shared) {
            return last.clone();
        }
        let since = Moment::now();
        let written = client.set_data(&self.path, b"", None);
        let (sender, answer) = watch::channel(None);
        let (client, path, acls) = (client.clone(), self.path.clone(), self.acls);
        // Wait for the answer in a task, because other renewals may need it even if this caller is cancelled.
        self.runtime.spawn(async move {
            let written = match written.await {
                // Somebody has deleted the heartbeat node, so create it again.
                Err(Error::NoNode) => create(&client, &path, acls).await,
                other => other.map(drop),
            };
            sender.send_replace(Some(written));
        });
        last.insert(SentHeartbeat { since, answer }).clone()
    }
}

impl SentHeartbeat {
    /// Waits for the acknowledgement. Returns the time just before the heartbeat was sent, at which the session was
    /// certainly alive.
    pub(crate) async fn acknowledged(mut self) -> Result<Moment, Error> {
        let answer = self.answer.wait_for(Option::is_some).await;
        // The answer is missing only if the background thread has shut down.
        let answer = answer.ok().and_then(|answer| answer.clone()).unwrap_or(Err(Error::Timeout));
        answer.map(|()| self.since)
    }

    /// Returns `true` while a task waits for the answer.
    fn is_pending(&self) -> bool {
        self.answer.borrow().is_none() && self.answer.has_changed().is_ok()
    }
}

async fn create(client: &Client, path: &str, acls: Acls<'static>) -> Result<(), Error> {
    allow_existing(client.create(path, b"", &CreateMode::Ephemeral.with_acls(acls)).await)
}
