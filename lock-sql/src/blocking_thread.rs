use lock_core::Result;
use tokio::{runtime::Handle, sync::oneshot, task::spawn_blocking};

use crate::runtime_shut_down;

/// Runs a future on Tokio's blocking thread pool. Sockets that the future opens belong to the current runtime.
///
/// Whenever the driver verifies a server, it reads the system's root certificates with blocking calls. That must
/// not delay the thread that renews all locks. The future must not use timers, which panic on another thread if
/// the runtime shuts down.
///
/// # Errors
///
/// Returns an error if the runtime has shut down.
///
/// # Cancel safety
///
/// Dropping the future drops `work`.
pub async fn on_blocking_thread<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T> {
    let (runtime, (mut caller, done)) = (Handle::current(), oneshot::channel());
    spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                output = work => drop(caller.send(output)),
                () = caller.closed() => {}
            }
        });
    });
    done.await.map_err(runtime_shut_down)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn the_runtime_goes_on_while_the_work_blocks() {
        let (send, receive) = mpsc::channel();
        let work = async move { receive.recv_timeout(std::time::Duration::from_secs(30)) };
        let (received, _) = tokio::join!(biased; on_blocking_thread(work), async { send.send(7) });
        assert_eq!(received.unwrap(), Ok(7));
    }
}
