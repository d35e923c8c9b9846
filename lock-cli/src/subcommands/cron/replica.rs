//! What the health probe and the metrics need to know about this replica.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use polylock::{Locks, Name, backend::Mutex};
use tokio_util::task::TaskTracker;

use super::crontab::{self, Crontab};
use crate::{
    output::exit::Failure,
    subcommands::jobs::{self, Schedules},
};

#[derive(Default)]
pub(super) struct Replica {
    /// The client, which is set once polylock has connected.
    pub(super) locks: OnceLock<Locks>,
    /// Why the replica needs a restart, if it does.
    pub(super) needs_restart: Mutex<Option<&'static str>>,
    file: PathBuf,
    loaded: Mutex<Arc<Loaded>>,
    /// The runs in progress of each job with `--overlap`. They can outlast a reload.
    overlapping: Mutex<BTreeMap<String, TaskTracker>>,
}

/// The version of the crontab that is in use.
#[derive(Default)]
struct Loaded {
    text: String,
    schedules: Schedules,
}

impl Replica {
    pub(super) fn new(file: PathBuf) -> Self {
        Self { file, ..Self::default() }
    }

    /// Notes that the replica now runs this version of the file.
    pub(super) fn load(&self, Crontab { jobs, text }: &Crontab) {
        let schedules = jobs
            .iter()
            .filter_map(|(_, plan)| Some((Name::new(&plan.name).ok()?, plan.trigger.schedule()?.clone())));
        *self.loaded.lock() = Arc::new(Loaded { text: text.clone(), schedules: schedules.collect() });
        let mut overlapping = self.overlapping.lock();
        for (line, _) in jobs.iter().filter(|(line, _)| line.options.overlap) {
            overlapping.entry(line.name.clone()).or_default();
        }
    }

    /// Returns the counter of a job's overlapping runs.
    pub(super) fn overlapping(&self, name: &str) -> TaskTracker {
        self.overlapping.lock().get(name).cloned().unwrap_or_default()
    }

    /// Returns the metrics of all jobs on the server, followed by those of this replica.
    pub(super) async fn metrics(&self, locks: &Locks) -> Result<String, Failure> {
        let (file, loaded) = (self.file.clone(), self.loaded.lock().clone());
        let mut metrics = jobs::metrics(locks, &loaded.schedules).await?;
        let has_changed =
            tokio::task::spawn_blocking(move || crontab::has_changed(&file, &loaded.text)).await;
        metrics.gauge(
            "cron_file_changed",
            "1 if the crontab differs from the version that this replica runs.",
            has_changed.unwrap_or(true).into(),
        );
        metrics.gauge_of_jobs(
            "cron_overlapping_runs",
            "How many runs with --overlap are in progress on this replica.",
            self.overlapping.lock().iter().map(|(name, runs)| (name.as_str(), runs.len() as f64)),
        );
        Ok(metrics.into_text())
    }
}
