//! Measures the total running time of programs that run a command under a lock.

use std::{process::Stdio, time::Duration};

use tokio::{process::Command, time::timeout};

use crate::{
    failure::{Failure, Result},
    measure::{Latencies, now},
};

/// The number of unmeasured runs, which create tables and load the program into memory.
const WARM_UP: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A program's name in `docs/benchmarks.md`, and its command line.
pub type Program = (&'static str, std::process::Command);

/// Runs the programs in turn, and returns the median time of each from its start to its end, in milliseconds.
///
/// # Errors
///
/// Returns an error if a program cannot start, fails or hangs.
///
/// # Cancel safety
///
/// Dropping the future kills the program that is running.
pub async fn time_programs(programs: Vec<Program>, runs: usize) -> Result<Vec<(&'static str, f64)>> {
    let timed = |(name, command): Program| (name, Command::from(command), Latencies::new());
    let mut programs: Vec<_> = programs.into_iter().map(timed).collect();
    for run in 0..WARM_UP + runs {
        for (name, command, times) in &mut programs {
            let begin = now();
            finish(command).await.map_err(|failure| Failure::new(format!("{name}: {failure}")))?;
            if run >= WARM_UP {
                times.add(now() - begin);
            }
        }
    }
    Ok(programs.into_iter().map(|(name, _, times)| (name, times.median() / 1e3)).collect())
}

async fn finish(command: &mut Command) -> Result {
    let output = timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let output =
        output.map_err(|_| Failure::new(format!("the program did not exit within {TIMEOUT:?}")))??;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(Failure::new(format!("{}: {}", output.status, said.lines().next().unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(name: &'static str, script: &str) -> Program {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]);
        (name, command)
    }

    #[tokio::test]
    async fn a_program_is_timed_to_its_end_and_one_that_fails_has_no_time() {
        let times = time_programs(vec![shell("slow", "sleep 0.05")], 1).await.unwrap();
        assert!(times[0].0 == "slow" && times[0].1 >= 50.0, "{times:?}");
        let failure = time_programs(vec![shell("bad", "echo no lock >&2; exit 3")], 1).await.unwrap_err();
        assert_eq!(failure.text(), "bad: exit status: 3: no lock");
    }
}
