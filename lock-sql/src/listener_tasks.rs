use std::mem;

use lock_core::backend::Mutex;
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The tasks that receive notifications.
#[derive(Debug, Default)]
pub struct ListenerTasks {
    stop: Mutex<CancellationToken>,
    tasks: TaskTracker,
}

impl ListenerTasks {
    /// Spawns a task. The task must close its connections and return when its token is cancelled.
    pub fn spawn<F>(&self, runtime: &Handle, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let stop = self.stop.lock().clone();
        self.tasks.spawn_on(task(stop), runtime);
    }

    /// Stops the tasks that are currently running, and waits until they have finished.
    ///
    /// # Cancel safety
    ///
    /// The tasks stop even if the future is dropped.
    pub async fn close(&self) {
        mem::take(&mut *self.stop.lock()).cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Stops all tasks, including any that are spawned later.
    pub fn stop(&self) {
        self.stop.lock().cancel();
    }
}
