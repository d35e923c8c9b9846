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

/// What the jobs that have ended leave to be done or reported.
#[derive(Default)]
struct Results {
    /// The titles of the jobs that have failed.
    failed: Vec<String>,
    /// A job for each conformance case that a stall has left untested.
    stalled: Vec<Job>,
}

/// Runs all jobs with these environment variables, and continues if a job fails.
///
/// Cases that have stalled run again at the end. A case that has failed is never repeated.
pub(super) fn run(jobs: Vec<Job>, variables: &[(&str, PathBuf)], count: &mut Count) -> Result {
    let Results { mut failed, stalled } = run_once(jobs, variables, count)?;
    if !stalled.is_empty() {
        count.skipped = count.skipped.saturating_sub(stalled.len());
        failed.extend(run_once(stalled, variables, count)?.failed);
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("failed:\n    {}", failed.join("\n    ")).into()) }
}

fn run_once(mut waiting: Vec<Job>, variables: &[(&str, PathBuf)], count: &mut Count) -> Result<Results> {
    eprintln!("\n=== {} jobs", waiting.len());
    let logs =
        workspace::output()?.join(format!("../tmp/logs-{}-{:?}", std::process::id(), thread::current().id()));
    fs::create_dir_all(&logs)?;
    // Start the largest jobs first, because small jobs would otherwise take every place that becomes free.
    waiting.sort_by_key(|job| Reverse(job.places));
    let (mut running, mut results) = (Vec::<Running>::new(), Results::default());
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
                running.swap_remove(index).end(status, count, &mut results)?;
            }
        }
    }
    fs::remove_dir_all(logs)?;
    Ok(results)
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

    /// Adds the job's tests to `total`, and its failure or its stalled cases to `results`.
    fn end(self, status: ExitStatus, total: &mut Count, results: &mut Results) -> Result {
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let (title, time) = (&self.job.title, self.start.elapsed());
        // Use the last result line, because any earlier ones come from the program's child processes.
        let result = output.rfind("test result: ").map_or("", |start| &output[start..]);
        let mut count = Count::read(result);
        count.passed += usize::from(self.job.is_example && status.success());
        // A filter that matches nothing must not pass.
        let has_passed = status.success() && count != Count::default();
        for (test, reason) in skipped(&output) {
            eprintln!("skipped     {test}: {reason}");
            if reason.starts_with("stalled: ") {
                results.stalled.push(self.job.after_stall(test));
            }
        }
        if has_passed {
            if self.job.is_suite || time > LONG {
                eprintln!("ok {:>5.0} s  {title} ({} passed)", time.as_secs_f32(), count.passed);
            }
        } else {
            count.failed = count.failed.max(1);
            results.failed.push(title.clone());
            let lines: Vec<_> = output.lines().filter(|line| !line.ends_with(" ... ok")).collect();
            eprintln!(
                "\nFAILED {title} ({status})\n    {}\n{}\n",
                shown(&self.job.command),
                lines.join("\n")
            );
        }
        *total += count;
        Ok(())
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

    #[test]
    fn only_a_stalled_case_runs_again() {
        let script = r#"
            if [ -z "$POLYLOCK_AFTER_STALL" ]; then
                echo 'test quiet   ... ignored (stalled: a lease ended)'
                echo 'test noisy   ... ignored (stalled: a lease ended)'
                echo 'test limited ... ignored (needs a longer lease)'
                echo 'test broken  ... FAILED'
                echo 'test result: FAILED. 0 passed; 1 failed; 3 ignored'
                exit 1
            fi
            [ "$0 $1" = '--exact quiet' ] && echo 'test result: ok. 1 passed; 0 failed; 0 ignored'
        "#;
        let mut count = Count::default();
        let error = run(vec![job("suite", script)], &[], &mut count).unwrap_err();
        assert_eq!(error.to_string(), "failed:\n    suite\n    suite noisy, after a stall");
        assert_eq!(count, Count { passed: 1, failed: 2, skipped: 1 });
    }
}
