//! Detects other work on this machine, which would distort the figures.

use std::{fs, thread::sleep, time::Duration};

/// Returns a warning if other programs keep the processors more than half busy. This works only on Linux.
///
/// The load average would not do, because it still shows a build or a benchmark that has just ended.
pub(super) fn warning() -> Option<String> {
    let before = fs::read_to_string("/proc/stat").ok()?;
    sleep(Duration::from_millis(300));
    let percent = busy_percent(&before, &fs::read_to_string("/proc/stat").ok()?)?;
    (percent > 50).then(|| {
        format!("other work uses {percent}% of this machine's processors, so the figures are unreliable")
    })
}

fn busy_percent(before: &str, after: &str) -> Option<u64> {
    let ((busy_before, all_before), (busy, all)) = (ticks(before)?, ticks(after)?);
    (100 * busy.checked_sub(busy_before)?).checked_div(all.checked_sub(all_before)?)
}

/// Returns the busy time and the total time of all processors.
fn ticks(stat: &str) -> Option<(u64, u64)> {
    let numbers: Vec<u64> = stat.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = numbers[..] else { return None };
    let busy = user + nice + system + irq + softirq + steal;
    Some((busy, busy + idle + iowait))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_between_two_samples_counts() {
        let before = "cpu  900 0 0 100 0 0 0 0 0 0\ncpu0 1";
        assert_eq!(busy_percent(before, "cpu  920 0 5 160 10 0 0 5 20 0\ncpu0 1"), Some(30));
        assert_eq!([busy_percent(before, before), busy_percent(before, "")], [None, None]);
    }
}
