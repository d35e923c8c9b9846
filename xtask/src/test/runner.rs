//! Runs many jobs at once, shows the output of those that fail, and names the tests that are skipped.

use std::{
    cmp::Reverse,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, ExitStatus},
    thread,
    time::{Duration, Instant},
};

use super::{
    ignored::skipped,
    job::{Job, PLACES},
};
use crate::{
    report::Count,
    step::{Result, shown},
    workspace,
};

/// A job that has written nothing for this long is ended. A test that hangs should fail by itself much earlier.
const SILENCE: Duration = Duration::from_mins(15);

/// A job that takes longer than this is listed in the output even if it passes.
const LONG: Duration = Duration::from_secs(15);

struct Running {
    job: Job,
    child: Child,
    log: PathBuf,
    start: Instant,
}

/// Runs all jobs with these environment variables, and continues if a job fails.
pub(super) fn run(mut waiting: Vec<Job>, variables: &[(&str, PathBuf)], count: &mut Count) -> Result {
    eprintln!("\n=== {} jobs", waiting.len());
    let logs = workspace::output()?.join(format!("../tmp/logs-{}", std::process::id()));
    fs::create_dir_all(&logs)?;
    // Start the largest jobs first, because small jobs would otherwise take every place that becomes free.
    waiting.sort_by_key(|job| Reverse(job.places));
    let (mut running, mut failed) = (Vec::<Running>::new(), Vec::new());
    while !(waiting.is_empty() && running.is_empty()) {
        let taken: usize = running.iter().map(|running| running.job.places).sum();
        if let Some(index) = waiting.iter().position(|job| taken + job.places <= PLACES) {
            let mut job = waiting.remove(index);
            job.command.envs(variables.iter().cloned());
            running.push(Running::start(job, &logs.join(waiting.len().to_string()))?);
            continue;
        }
        thread::sleep(Duration::from_millis(10));
        for index in (0..running.len()).rev() {
            if let Some(status) = running[index].status()? {
                failed.extend(running.swap_remove(index).end(status, count)?);
            }
        }
    }
    fs::remove_dir_all(logs)?;
    if failed.is_empty() { Ok(()) } else { Err(format!("failed:\n    {}", failed.join("\n    ")).into()) }
}

impl Running {
    fn start(mut job: Job, log: &Path) -> Result<Self> {
        let output = File::create(log)?;
        let child = job.command.stdout(output.try_clone()?).stderr(output).spawn()?;
        Ok(Self { job, child, log: log.into(), start: Instant::now() })
    }

    /// Returns the job's exit status, or `None` while the job is running. Kills a job that has been silent for too
    /// long.
    fn status(&mut self) -> Result<Option<ExitStatus>> {
        if fs::metadata(&self.log)?.modified()?.elapsed().is_ok_and(|silence| silence > SILENCE) {
            self.child.kill()?;
        }
        Ok(self.child.try_wait()?)
    }

    /// Adds the job's tests to `total`. Returns the job's title if it has failed.
    fn end(self, status: ExitStatus, total: &mut Count) -> Result<Option<String>> {
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let (title, time) = (self.job.title, self.start.elapsed());
        // Use the last result line, because any earlier ones come from the program's child processes.
        let result = output.rfind("test result: ").map_or("", |start| &output[start..]);
        let mut count = Count::read(result);
        count.passed += usize::from(self.job.is_example && status.success());
        // A filter that matches nothing must not pass.
        let has_passed = status.success() && count != Count::default();
        for (test, reason) in skipped(&output) {
            eprintln!("skipped     {test}: {reason}");
        }
        if has_passed {
            if self.job.is_suite || time > LONG {
                eprintln!("ok {:>5.0} s  {title} ({} passed)", time.as_secs_f32(), count.passed);
            }
        } else {
            count.failed = count.failed.max(1);
            let lines: Vec<_> = output.lines().filter(|line| !line.ends_with(" ... ok")).collect();
            eprintln!(
                "\nFAILED {title} ({status})\n    {}\n{}\n",
                shown(&self.job.command),
                lines.join("\n")
            );
        }
        *total += count;
        Ok((!has_passed).then_some(title))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn job(title: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job {
            title: title.into(),
            command,
            places: PLACES / 2,
            is_suite: false,
            is_example: title == "example",
        }
    }

    #[test]
    fn every_job_runs_and_one_that_crashes_or_tests_nothing_fails() {
        let jobs = vec![
            job("crashes", "kill -9 $$"),
            job("suite", "echo 'test result: ok. 7 passed; 0 failed; 1 ignored'"),
            job("runs nothing", "echo 'test result: ok. 0 passed; 0 failed; 0 ignored'"),
            job("example", "[ \"$PLACE\" = here ]"),
        ];
        let mut count = Count::default();
        let error = run(jobs, &[("PLACE", "here".into())], &mut count).unwrap_err();
        assert!(["crashes", "runs nothing"].iter().all(|job| error.to_string().contains(job)), "{error}");
        assert_eq!(count, Count { passed: 8, failed: 2, skipped: 1 });
    }
}
