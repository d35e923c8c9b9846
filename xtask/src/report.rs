//! Prints the summary of a run: how long each step took, how many tests ran, and what failed.

use std::{
    fmt,
    ops::AddAssign,
    time::{Duration, Instant},
};

use crate::step::Result;

#[derive(Default)]
pub(crate) struct Report {
    steps: Vec<Step>,
}

struct Step {
    title: String,
    time: Duration,
    count: Count,
    failure: Option<String>,
}

/// How many tests have ended in each way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    pub(crate) skipped: usize,
}

impl Report {
    /// Runs a step, which adds its tests to the count. Returns `None` if it fails.
    pub(crate) fn step<T>(&mut self, title: &str, run: impl FnOnce(&mut Count) -> Result<T>) -> Option<T> {
        let (start, mut count) = (Instant::now(), Count::default());
        let result = run(&mut count);
        let failure = result.as_ref().err().map(|error| format!("{title}: {error}"));
        self.steps.push(Step { title: title.into(), time: start.elapsed(), count, failure });
        result.ok()
    }

    /// Prints the table of steps and the last line. Returns the failures of all steps as one error.
    pub(crate) fn end(self, last_line: Option<&str>) -> Result {
        let mut total = Count::default();
        eprintln!();
        for Step { title, time, count, failure } in &self.steps {
            let verdict = if failure.is_some() { "FAILED" } else { "ok" };
            let tests = if *count == Count::default() { String::new() } else { count.to_string() };
            eprintln!(
                "{}",
                format!("{title:<22}{:>6.0} s  {verdict:<8}{tests}", time.as_secs_f32()).trim_end()
            );
            total += *count;
        }
        let time: Duration = self.steps.iter().map(|step| step.time).sum();
        eprintln!("{:<22}{:>6.0} s", "in all", time.as_secs_f32());
        if let Some(last_line) = last_line {
            eprintln!("\n{total}\n{last_line}");
        }
        let failures: Vec<_> = self.steps.into_iter().filter_map(|step| step.failure).collect();
        if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
    }
}

impl Count {
    /// Adds up the lines `test result: …` of libtest.
    pub(crate) fn read(output: &str) -> Self {
        let mut count = Self::default();
        for line in output.lines().filter(|line| line.starts_with("test result: ")) {
            let number = |word| line.split_once(word)?.0.rsplit(' ').next()?.parse().ok();
            let [passed, failed, skipped] =
                [" passed", " failed", " ignored"].map(|word| number(word).unwrap_or(0));
            count += Self { passed, failed, skipped };
        }
        count
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_of_several_programs_are_added() {
        let output = "test a ... ok\ntest result: ok. 12 passed; 0 failed; 1 ignored; 0 measured\n\
                      test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 7 filtered out\n";
        assert_eq!(Count::read(output), Count { passed: 15, failed: 2, skipped: 1 });
    }

    #[test]
    fn a_failed_step_fails_the_run_although_later_ones_pass() {
        let mut report = Report::default();
        assert_eq!(report.step("first", |_| Result::<()>::Err("broken".into())), None);
        assert_eq!(report.step("second", |_| Ok(2)), Some(2));
        assert_eq!(report.end(None).unwrap_err().to_string(), "first: broken");
    }
}
