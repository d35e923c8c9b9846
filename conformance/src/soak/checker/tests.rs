mod recipes;

use Event::{Fails, Holds, Leaves, Lost, Missed, Overdue, Releases, Waits};

use super::*;

const TTL: Duration = Duration::from_secs(12);
const TIMEOUT: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(250);

/// A checker that tests feed with client events.
#[derive(Debug)]
struct Judged {
    checker: Checker,
    now: Duration,
}

impl Judged {
    fn new() -> Self {
        Self::writing(HistoryFile::default())
    }

    fn writing(file: HistoryFile) -> Self {
        let checker = Checker::new(
            Terms { ttl: TTL, max_idle: TIMEOUT, floods: false },
            Probe::default(),
            Machine::default(),
            file,
        );
        Self { checker, now: Moment::now().since_start() }
    }

    fn at(&self, seconds: u64) -> Duration {
        self.now + Duration::from_secs(seconds)
    }

    fn moment(&self, seconds: u64) -> Moment {
        Moment::from_start(self.at(seconds))
    }

    fn waits(&self, client: usize, name: &str, at: u64) {
        self.checker.told(client, 0, Waits { name: name.into(), at: self.at(at) });
    }

    fn holds(&self, client: usize, name: &str, token: u64, at: u64) {
        let (at, valid_until) = (self.at(at), self.at(at) + TTL);
        let shares = Shares::ALL.count();
        self.checker.told(
            client,
            0,
            Holds { name: name.into(), shares, token, asked: self.now, at, valid_until },
        );
    }

    fn releases(&self, client: usize, at: u64) {
        self.checker.told(client, 0, Releases { at: self.at(at), valid_until: self.at(at) + TTL });
    }

    /// Reports that the client still holds the lock, which was last renewed at `renewed`.
    fn still_holds(&self, client: usize, renewed: u64, at: u64) {
        self.checker.told(client, 0, Overdue { at: self.at(at), valid_until: self.at(renewed) + TTL });
    }

    fn loses(&self, client: usize, at: u64) {
        let (at, delayed) = (self.at(at), Duration::ZERO);
        self.checker.told(client, 0, Lost { why: "expired".into(), at, delayed });
    }

    fn fails(&self, client: usize, at: u64, transient: bool) {
        let (name, why, at, delayed) = ("a".into(), "no".into(), self.at(at), Duration::ZERO);
        self.checker.told(client, 0, Fails { name, why, at, delayed, transient });
    }

    fn cut_off(&self, client: Option<usize>, from: u64, until: u64) {
        self.checker.state().outages.add(client, self.moment(from), self.moment(until));
    }

    fn passes(&self, time: Duration) {
        (0..time.as_millis() / TICK.as_millis()).for_each(|_| self.checker.look(TICK));
    }

    /// Returns the violation, if any, without its timeline.
    fn found(&self) -> Option<String> {
        self.checker.look(TICK);
        self.checker.found().map(|text| text.lines().next().unwrap_or_default().into())
    }

    #[track_caller]
    fn is_good(&self) {
        assert_eq!(self.found(), None);
    }

    #[track_caller]
    fn is_bad(&self, what: &str) {
        let found = self.found().unwrap_or_default();
        assert!(found.contains(what), "{found:?}");
    }
}

#[test]
fn one_holds_at_a_time() {
    let game = Judged::new();
    game.holds(1, "a", 1, 0);
    game.releases(1, 2);
    game.holds(2, "a", 2, 2);
    game.holds(3, "b", 1, 2);
    game.is_good();
    game.holds(1, "a", 3, 3);
    game.releases(1, 4);
    game.is_good();
    game.releases(2, 5);
    game.is_bad("two held at once");
}

#[test]
fn tokens_grow_and_a_killed_client_holds_nothing() {
    let game = Judged::new();
    game.holds(1, "a", 2, 0);
    game.checker.gone(1, Moment::now());
    game.holds(2, "a", 3, 1);
    game.releases(2, 2);
    game.is_good();
    game.holds(1, "a", 3, 3);
    game.releases(1, 4);
    game.is_bad("token is not larger");
}

#[test]
fn a_lock_is_lost_only_after_an_outage() {
    for (outage, who, good) in [(6, Some(1), true), (6, None, true), (2, Some(1), false), (6, Some(2), false)]
    {
        let game = Judged::new();
        game.holds(1, "a", 1, 0);
        game.cut_off(who, 4, 4 + outage);
        game.loses(1, 12);
        if good { game.is_good() } else { game.is_bad("lost \"a\" for no good reason") }
    }
    let game = Judged::new();
    game.holds(1, "a", 1, 0);
    game.releases(1, 1);
    let missed = Missed { name: "a".into(), why: "revoked".into(), at: game.at(1) };
    game.checker.told(1, 0, missed);
    game.is_bad("was gone for no good reason");
}

#[test]
fn a_lock_is_renewed_soon_after_that_is_due() {
    let game = Judged::new();
    game.holds(1, "a", 1, 0);
    game.still_holds(1, 0, 7);
    game.still_holds(1, 5, 12);
    game.is_good();
    game.still_holds(1, 5, 14);
    game.is_bad("client 1 has not renewed \"a\"");
}

#[test]
fn a_lock_is_renewed_soon_after_an_outage() {
    for (who, stalled, good) in [(Some(1), 0, true), (None, 0, true), (Some(2), 0, false), (None, 2, true)] {
        let game = Judged::new();
        game.holds(1, "a", 1, 0);
        game.cut_off(who, 3, 5);
        game.still_holds(1, 0, 9);
        if good {
            game.is_good()
        } else {
            game.is_bad("has not renewed")
        }
        game.checker.machine.stalls(game.moment(6), game.moment(6 + stalled));
        game.still_holds(1, 0, 10);
        if good && stalled > 0 { game.is_good() } else { game.is_bad("has not renewed") }
    }
}

#[test]
fn a_flooded_server_is_no_excuse() {
    for floods in [false, true] {
        let game = Judged::new();
        game.checker.begin(Terms { ttl: TTL, max_idle: TIMEOUT, floods }, 0, 7);
        game.checker.probe.answers(game.moment(4), game.moment(8));
        game.holds(1, "a", 1, 0);
        game.still_holds(1, 0, 9);
        if floods {
            game.is_bad("has not renewed")
        } else {
            game.is_good()
        }
        assert_eq!(game.checker.counts().not_judged, u64::from(!floods));
    }
}

#[test]
fn a_waiter_is_refused_only_after_an_outage() {
    for (outage, transient, good) in [(7, true, true), (7, false, false), (1, true, false)] {
        let game = Judged::new();
        game.waits(1, "a", 0);
        game.cut_off(None, 1, 1 + outage);
        game.fails(1, 13, transient);
        if good { game.is_good() } else { game.is_bad("was refused") }
    }
    let game = Judged::new();
    game.fails(1, 0, true);
    game.is_good();
}

#[test]
fn a_free_lock_is_granted_soon() {
    let game = Judged::new();
    game.waits(1, "a", 0);
    game.holds(2, "a", 1, 0);
    game.passes(TIMEOUT * 2);
    game.is_good();
    game.releases(2, 10);
    game.passes(TIMEOUT / 2);
    game.checker.fault("server killed", None);
    game.passes(TIMEOUT * 2);
    game.checker.healed();
    game.passes(TIMEOUT - TICK * 2);
    game.is_good();
    game.passes(TICK * 2);
    game.is_bad("1 wait for \"a\"");
    let text = game.checker.found().unwrap_or_default();
    assert!(text.contains("client 1 begins to wait") && text.contains("server killed"), "{text}");
}

#[test]
fn a_slow_probe_pauses_the_waiting_time_without_resetting_it() {
    let game = Judged::new();
    game.waits(1, "a", 0);
    game.passes(TIMEOUT - TICK * 2);
    // Simulate a probe request that hangs until `forget` is called.
    game.checker.probe.answers(Moment::now(), game.moment(3600));
    game.passes(TIMEOUT);
    game.is_good();
    game.checker.probe.forget();
    game.passes(TICK * 2);
    game.is_bad("1 wait for \"a\"");
}

#[test]
fn a_waiter_that_leaves_is_forgotten_and_long_inactivity_is_a_violation() {
    let game = Judged::new();
    game.waits(1, "a", 0);
    game.checker.told(1, 0, Leaves);
    game.passes(TIMEOUT * 2);
    game.is_good();
    assert!(game.checker.state().names.is_empty() && game.checker.state().attempts.is_empty());
    game.passes((TIMEOUT + TTL) * 2);
    game.is_bad("no client did anything");
}

#[test]
fn an_outage_leaves_few_releases_for_each_task() {
    let game = Judged::new();
    game.checker.releases_added_in_outage(1, 100, 100);
    game.is_good();
    game.checker.releases_added_in_outage(1, 500, 100);
    game.is_bad("500 more claims to release");
}

#[test]
fn the_history_file_has_the_documented_lines() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("soak/history.jsonl");
    let game = Judged { now: Duration::ZERO, ..Judged::writing(HistoryFile::create(&path).unwrap()) };
    game.holds(1, "a", 7, 1);
    game.releases(1, 2);
    game.holds(2, "a", 8, 3);
    game.loses(2, 4);
    game.holds(3, "a", 9, 5);
    game.checker.gone(3, game.moment(6));
    game.checker.close_history().unwrap();
    game.holds(1, "a", 10, 7);
    let text = std::fs::read_to_string(path).unwrap();
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines.len(), 6, "{text}");
    let expected = [
        r#"{"event":"grant","hold":0,"client":1,"lock":"a","shares":4294967296,"token":7,"asked":0,"at":1000000000,"valid_until":13000000000}"#,
        r#"{"event":"release","hold":0,"at":2000000000,"valid_until":14000000000}"#,
        r#"{"event":"loss","hold":1,"at":4000000000}"#,
        r#"{"event":"exit","hold":2,"at":6000000000}"#,
    ];
    assert_eq!([lines[0], lines[1], lines[3], lines[5]], expected);
}

#[test]
fn a_history_that_cannot_be_written_is_an_error() {
    for grants in [1, 1000] {
        let game = Judged::writing(HistoryFile::create("/dev/full".as_ref()).unwrap());
        (0..grants).for_each(|token| game.holds(1, "a", token, 0));
        assert_eq!(game.checker.close_history().unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
