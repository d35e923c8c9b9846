use tokio::{runtime::Handle, sync::watch};

use crate::{Error, backend::runtime_shut_down};

/// An attempt to connect that all callers share. Its clones have the same outcome.
///
/// The attempt runs in its own task, so it continues if one caller cancels. It stops when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct SharedAttempt<T, E = Error>(watch::Receiver<Option<Result<T, E>>>);

impl<T, E> SharedAttempt<T, E>
where
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + From<Error> + 'static,
{
    /// Starts `attempt` on this runtime.
    pub fn start(runtime: &Handle, attempt: impl Future<Output = Result<T, E>> + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(None);
        runtime.spawn(async move {
            tokio::select! {
                outcome = attempt => drop(sender.send_replace(Some(outcome))),
                () = sender.closed() => {}
            }
        });
        Self(receiver)
    }

    /// Returns the result of the attempt, or `None` if it is still in flight.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<T, E>> {
        self.look(|outcome| outcome.cloned())
    }

    /// Calls `look` with a reference to the result, which avoids cloning it.
    pub fn look<R>(&self, look: impl FnOnce(Option<&Result<T, E>>) -> R) -> R {
        look(self.0.borrow().as_ref())
    }

    /// Returns `true` if the attempt returned an error, or its task ended without an outcome.
    pub(super) fn has_failed(&self) -> bool {
        // Check whether the task has ended before reading its outcome. In the opposite order, a task that succeeds
        // between the two reads would seem to have ended without an outcome.
        let has_ended = self.0.has_changed().is_err();
        self.look(|outcome| outcome.map_or(has_ended, Result::is_err))
    }

    /// Waits for the outcome.
    ///
    /// # Errors
    ///
    /// Returns an error if the attempt fails, and [`ErrorKind::NoRuntime`](crate::ErrorKind::NoRuntime) if the
    /// attempt's runtime has shut down.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the attempt continues only while another clone of this `SharedAttempt` exists.
    pub async fn wait(mut self) -> Result<T, E> {
        let outcome = self.0.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(runtime_shut_down().into()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn an_attempt_outlives_a_caller_but_not_all_of_them() {
        let start = || {
            let (send, receive) = oneshot::channel();
            (send, SharedAttempt::<u8>::start(&Handle::current(), async { Ok(receive.await.unwrap()) }))
        };
        let (send, attempt) = start();
        drop(attempt.clone().wait());
        tokio::task::yield_now().await;
        assert!(attempt.outcome().is_none());
        send.send(7).unwrap();
        assert_eq!(attempt.wait().await.unwrap(), 7);

        let (send, attempt) = start();
        drop(attempt);
        tokio::task::yield_now().await;
        assert!(send.is_closed());
    }
}
