//! The rules for jobs and elections.

use super::*;
use crate::soak::{
    candidate::ELECTION,
    job::{Job, Kind},
};

/// When the round begins, in seconds since 1970.
const BEGAN: u64 = 101;

/// How long jobs and elections may take to recover.
const LIMIT: Duration = Duration::from_secs(34);

fn job(kind: Kind) -> Job {
    Job { name: "job".into(), kind }
}

impl Judged {
    /// Returns a round whose faults have ended ten seconds after it began.
    fn with_jobs(are_new: bool) -> Self {
        let game = Self::new();
        let (jobs, healed) =
            (Jobs::new(Duration::from_secs(BEGAN), are_new), Duration::from_secs(BEGAN + 10));
        game.checker.state().recipes = Recipes { jobs, healed, ..Recipes::default() };
        game
    }

    /// Returns a round with jobs, in which client 9 is the leader and has observed itself.
    fn with_leader() -> Self {
        let game = Self::with_jobs(true);
        game.leads(9, 1, "nine");
        game.sees(9, Some((1, "nine")));
        game
    }

    fn due(&self, client: usize, kind: Kind) {
        self.checker.told(client, 1, Event::Job(job(kind), JobEvent::Due));
    }

    /// Reports a run that starts `at` seconds into the round.
    fn runs(&self, client: usize, kind: Kind, slot: u64, at: u64) {
        let [slot, wall_time] = [slot, BEGAN + at].map(Duration::from_secs);
        let event = JobEvent::Runs { slot, asked: self.at(at), at: self.at(at), wall_time };
        self.checker.told(client, 1, Event::Job(job(kind), event));
    }

    fn marked(&self, kind: Kind, slot: u64, at: u64) {
        let event = JobEvent::Marked { slot: Duration::from_secs(slot), at: self.at(at) };
        self.checker.told(1, 1, Event::Job(job(kind), event));
    }

    fn campaigns(&self, client: usize, address: &str) {
        self.checker.told(client, 0, Event::Election(ElectionEvent::Campaigns { address: address.into() }));
    }

    fn leads(&self, client: usize, token: u64, address: &str) {
        self.campaigns(client, address);
        self.holds(client, ELECTION, token, token);
        self.checker.told(
            client,
            0,
            Event::Election(ElectionEvent::Leads { token, address: address.into() }),
        );
    }

    fn sees(&self, client: usize, leader: Option<(u64, &str)>) {
        let leader = leader.map(|(token, address)| (token, address.into()));
        self.checker.told(client, 2, Event::Election(ElectionEvent::Sees { leader }));
    }

    /// Advances time while a client stays active, so that the checker does not report inactivity.
    fn works_for(&self, time: Duration) {
        for _ in 0..time.as_secs() {
            self.checker.told(8, 0, Leaves);
            self.passes(Duration::from_secs(1));
        }
    }

    /// Checks that the round keeps waiting for recovery, and that the checker finally reports the violation `what`.
    #[track_caller]
    fn waits_in_vain(&self, what: &str) {
        assert!(!self.checker.have_recipes_recovered());
        self.works_for(LIMIT - TICK);
        self.is_good();
        assert!(!self.checker.have_recipes_recovered());
        self.works_for(TICK * 8);
        self.is_bad(what);
    }
}

#[test]
fn no_slot_starts_after_its_mark() {
    let cases = [
        (Kind::Period, 104, 6, false),
        (Kind::Period, 103, 6, false),
        (Kind::Period, 105, 6, true),
        (Kind::Period, 104, 4, true),
        (Kind::Cron, 102, 6, false),
        (Kind::Keys, 104, 6, false),
        (Kind::Keys, 103, 6, true),
    ];
    for (kind, slot, at, good) in cases {
        for mark_arrives_first in [false, true] {
            let game = Judged::with_jobs(true);
            game.marked(kind, 104, if mark_arrives_first { 5 } else { 9 });
            game.runs(2, kind, slot, at);
            game.marked(kind, 104, if mark_arrives_first { 9 } else { 5 });
            if good { game.is_good() } else { game.is_bad("was marked as done") }
        }
    }
}

#[test]
fn a_slot_is_marked_only_after_a_run() {
    for (kind, slot, good) in
        [(Kind::Period, 104, true), (Kind::Period, 102, false), (Kind::Keys, 104, false)]
    {
        let game = Judged::with_jobs(true);
        game.marked(kind, 103, 5);
        game.runs(2, kind, slot, 4);
        game.is_good();
        game.checker.end();
        if good { game.is_good() } else { game.is_bad("nobody ran it") }
    }
}

#[test]
fn a_job_runs_only_for_the_times_of_its_schedule() {
    let cases = [
        (Kind::Cron, true, 102, None),
        (Kind::Cron, true, 103, Some("no time of its schedule")),
        (Kind::Cron, true, 106, Some("still to come")),
        (Kind::Cron, true, 100, Some("before it was due")),
        (Kind::Cron, false, 100, None),
        (Kind::Cron, false, 98, Some("before it was due")),
        (Kind::Period, true, 101, None),
        (Kind::Period, true, 100, Some("before it was due")),
        (Kind::Period, true, 106, Some("still to come")),
    ];
    for (kind, is_new, slot, violation) in cases {
        let game = Judged::with_jobs(is_new);
        game.runs(1, kind, slot, 4);
        violation.map_or_else(|| game.is_good(), |what| game.is_bad(what));
    }
}

#[test]
fn every_due_job_runs_after_the_faults() {
    let game = Judged::with_leader();
    game.checker.listed(["job".into()].into());
    game.due(1, Kind::Cron);
    game.runs(1, Kind::Cron, 110, 12);
    game.waits_in_vain("is due and has not run");
    game.runs(2, Kind::Cron, 112, 12);
    assert!(game.checker.have_recipes_recovered());

    let game = Judged::with_leader();
    game.due(1, Kind::Single);
    game.waits_in_vain("is due and has not run");
    game.checker.gone(1, game.moment(1));
    assert!(game.checker.have_recipes_recovered());
}

#[test]
fn every_job_that_ran_is_listed_unless_its_client_was_killed_or_refused() {
    let excuses: [fn(&Judged); 3] = [
        |game| game.checker.listed(["job".into()].into()),
        |game| game.checker.gone(1, game.moment(1)),
        |game| game.checker.state().refusals.add(None, Moment::from_start(game.now - TICK), game.moment(0)),
    ];
    for excuse in excuses {
        let game = Judged::with_leader();
        game.due(1, Kind::Single);
        game.runs(1, Kind::Single, BEGAN, 0);
        game.cut_off(None, 0, 5);
        game.checker.listed(["another".into()].into());
        game.waits_in_vain("has run and is not listed");
        excuse(&game);
        assert!(game.checker.have_recipes_recovered());
    }
}

#[test]
fn recipes_get_more_time_while_the_server_is_slow() {
    let game = Judged::with_jobs(true);
    assert!(!game.checker.have_recipes_recovered());
    game.checker.probe.answers(Moment::from_start(game.now - TICK), game.moment(3600));
    game.works_for(LIMIT * 2);
    game.checker.probe.forget();
    game.waits_in_vain("there is no leader");
}

#[test]
fn there_is_at_most_one_leader() {
    let game = Judged::with_leader();
    game.leads(2, 2, "two");
    game.releases(9, 3);
    game.releases(2, 4);
    game.checker.end();
    assert!(game.checker.found().unwrap().starts_with("two held at once"));
}

#[test]
fn observers_see_tokens_grow() {
    let game = Judged::with_jobs(true);
    for leader in [Some((5, "a")), None, Some((5, "a")), Some((7, "c")), None] {
        game.sees(1, leader);
    }
    game.sees(2, Some((6, "b")));
    game.is_good();
    game.sees(1, Some((6, "b")));
    game.is_bad("client 1 saw leader 6 after 7");
}

#[test]
fn observers_see_the_address_that_the_leader_published() {
    for (seen, what) in [((1, "ten"), "leader 1 was at nine"), ((2, "nine"), "leader 1 was at nine")] {
        let game = Judged::with_leader();
        game.sees(1, Some(seen));
        game.is_bad(what);
    }
    let game = Judged::with_jobs(true);
    game.sees(1, Some((1, "old")));
    game.leads(2, 1, "new");
    game.is_bad("leader 1 was at old");
    for has_campaigned in [false, true] {
        let game = Judged::with_jobs(true);
        game.sees(1, Some((1, "killed")));
        game.campaigns(2, if has_campaigned { "killed" } else { "other" });
        game.checker.end();
        if has_campaigned { game.is_good() } else { game.is_bad("which nobody has") }
    }
}

#[test]
fn observers_learn_the_leader_after_the_faults() {
    let game = Judged::with_leader();
    game.campaigns(1, "one");
    game.campaigns(2, "two");
    game.checker.gone(2, game.moment(1));
    game.waits_in_vain("client 1 has not learned of leader 1");
    game.sees(1, Some((1, "nine")));
    assert!(game.checker.have_recipes_recovered());
    game.releases(9, 5);
    assert!(!game.checker.have_recipes_recovered());
}
