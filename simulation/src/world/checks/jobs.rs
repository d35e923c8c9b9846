use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use lock_core::{Name, backend::Mutex};

use crate::{rule::Rule, world::World};

/// Tracks the runs of each job. A slot is identified by its time in seconds since 1970, or by 0 if the slot is a key.
#[derive(Default)]
pub(crate) struct Jobs(Mutex<BTreeMap<Name, Job>>);

#[derive(Default)]
struct Job {
    /// Each schedule of the job, with the earliest time at which a machine used that schedule, by the machine's own
    /// clock.
    rules: BTreeMap<Rule, Duration>,
    latest_token: u64,
    /// The latest slot that was ever marked as done on the server.
    marked: Option<u64>,
    succeeded: BTreeSet<u64>,
    must_be_listed: bool,
    /// While the job is paused, a token that was granted just after the pause began.
    paused_from: Option<u64>,
    /// After a resume, a token that was granted just before the resume, and the seconds that the pause covered.
    resumed: Option<(u64, Range<u64>)>,
}

impl Jobs {
    pub(crate) fn has_rule(&self, name: &Name, rule: Rule, now: Duration) {
        self.change(name, |job| {
            let since = job.rules.entry(rule).or_insert(now);
            *since = now.min(*since);
        });
    }

    /// Checks the token and the slot of a run that begins in a process with the schedule `rule`.
    pub(crate) fn starts(&self, world: &World, name: &Name, slot: u64, rule: Option<Rule>, token: u64) {
        world.count(|counts| counts.runs += 1);
        self.change(name, |job| {
            let Job { latest_token, marked, .. } = *job;
            world.check(token > latest_token, name, || {
                format!("a run with token {token} follows {latest_token}")
            });
            world.check(marked < Some(slot), name, || {
                format!("slot {slot} starts after the mark of {marked:?}")
            });
            if let Some(rule) = rule {
                // A time stays due after a change of the schedule if the earlier schedule contained that time too.
                let with_it = job.rules.iter().filter(|(earlier, _)| earlier.has(slot));
                let since = with_it.map(|(_, since)| since.as_secs()).min().unwrap_or(u64::MAX);
                world.check(rule.has(slot) && slot >= since, name, || {
                    format!("a run for {slot}, which the schedule did not have then: {rule} is from {since}")
                });
            }
            job.latest_token = token;
        });
    }

    pub(crate) fn paused(&self, name: &Name, token: u64) {
        self.change(name, |job| job.paused_from = Some(token));
    }

    pub(crate) fn resumed(&self, name: &Name, token: Option<u64>, times: Range<u64>) {
        self.change(name, |job| (job.paused_from, job.resumed) = (None, token.map(|token| (token, times))));
    }

    /// Checks that a run neither begins during a pause nor catches up a paused slot. `time` is set only for the first
    /// attempt at a scheduled time.
    pub(crate) fn obeys_pauses(&self, world: &World, name: &Name, token: u64, time: Option<u64>) {
        let (paused_from, resumed) = self.change(name, |job| (job.paused_from, job.resumed.clone()));
        world.check(paused_from.is_none_or(|first| token < first), name, || "a run begins in a pause".into());
        if let Some(((last, times), time)) = resumed.zip(time) {
            world.check(token < last || !times.contains(&time), name, || {
                format!("slot {time} is caught up after a pause")
            });
        }
    }

    /// Checks that no later run has started while the run with this token is still working.
    pub(crate) fn works(&self, world: &World, name: &Name, token: u64) {
        let latest = self.change(name, |job| job.latest_token);
        world.check(token == latest, name, || format!("the run with token {token} goes on beside {latest}"));
    }

    pub(crate) fn succeeded(&self, name: &Name, slot: u64) {
        self.change(name, |job| job.succeeded.insert(slot));
    }

    pub(crate) fn has_succeeded(&self, name: &Name, slot: u64) -> bool {
        self.change(name, |job| job.succeeded.contains(&slot))
    }

    pub(crate) fn marked(&self, name: &Name, slot: u64) {
        self.change(name, |job| job.marked = job.marked.max(Some(slot)));
    }

    pub(crate) fn must_be_listed(&self, name: &Name) {
        self.change(name, |job| job.must_be_listed = true);
    }

    pub(crate) fn check_list(&self, world: &World, list: &[Name]) {
        for (name, _) in self.0.lock().iter().filter(|(_, job)| job.must_be_listed) {
            world.check(list.contains(name), name, || {
                "the job has run, and is not in the list of jobs".into()
            });
        }
    }

    fn change<T>(&self, name: &Name, change: impl FnOnce(&mut Job) -> T) -> T {
        change(self.0.lock().entry(name.clone()).or_default())
    }
}
