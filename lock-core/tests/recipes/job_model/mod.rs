//! Compares jobs with a model of the manual's rules, on generated stories.
//!
//! [`specification`] is the model. [`story`] generates what happens to a job, and [`driver`] plays it against both the
//! model and the library. After each step, [`view`] compares everything that the library shows of the job.

mod driver;
mod machine;
mod specification;
mod state;
mod story;
mod terms;
mod view;

use self::driver::Driver;
use crate::{
    coverage::Coverage,
    generated::{Seeds, properties},
    support::on_paused_time,
};

properties!(a_job_follows_the_manual);

fn a_job_follows_the_manual(seeds: Seeds) {
    let coverage = Coverage::default();
    seeds.check(150, story::stories(), |(settings, steps)| {
        on_paused_time(async {
            let mut driver = Driver::new(settings);
            for (step, fault) in steps {
                driver.play(step, fault).await;
            }
            driver.reached.iter().for_each(|situation| coverage.count(situation));
        });
    });
    coverage.require(
        seeds,
        &[
            "start Due",
            "start Done",
            "start TooLate",
            "start TooManyAttempts",
            "start Paused",
            "start NewSchedule",
            "start RetryAt",
            "start NoTimeToRetry",
            "start Overdue",
            "run running",
            "run done",
            "run failed",
            "run killed",
            "run interrupted",
            "run timed-out",
            "run lost",
            "run abandoned",
            "full history",
            "LostRequest",
            "LostReply",
            "DeniedWrite",
            "LostLock",
            "Crash",
        ],
    );
}
