//! Jobs whose runs may overlap, as under `polylock cron --overlap`.

use std::sync::Arc;

use lock_core::{
    Result,
    recipes::{Outcome, Slot, Ticker},
};

use super::{JobRunner, Run};
use crate::{
    chance::{one_of, up_to},
    process::Process,
    rule::Rule,
};

impl JobRunner {
    /// Starts a detached run at each scheduled time. Even after the faults have ended, many runs fail or last for
    /// several slots.
    pub(super) async fn dispatch(
        &self,
        process: &Arc<Process>,
        mut ticker: Ticker,
        run_for: impl Fn(Slot) -> Run + Send,
    ) -> Result<()> {
        while let Some(job) = ticker.next_job(&process.stop).await? {
            let run = run_for(job.slot().clone());
            if job.is_held() {
                self.check_start(process, &run, job.fencing_token().value(), job.attempts());
            }
            let Ok(job) = job.detach().await else { continue };
            let (world, name, time) = (&self.world, &run.name, run.time());
            world.check(!world.jobs.has_succeeded(name, time), name, || {
                format!("slot {time} is dispatched twice")
            });
            world.jobs.succeeded(name, time);
            let worker = process.clone();
            process.spawn(async move {
                worker.rest(up_to(Rule::LONGEST_PERIOD * 2)).await;
                job.end(one_of(&[Outcome::Done, Outcome::Failed(None)])).await;
            });
        }
        Ok(())
    }
}
