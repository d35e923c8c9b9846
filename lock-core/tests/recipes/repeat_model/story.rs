//! Generates what happens to the replicas of a repeating job.

use proptest::{bool::weighted, collection::vec, option, prelude::*, sample::select};

use crate::{
    support::faulty::Injection,
    timetable::{Settings, Timetable},
};

const TIMETABLES: &[Timetable] = &[
    Timetable::new("*/4 * * * *", 240, &[0]),
    Timetable::new("*/2 * * * *", 120, &[0]),
    Timetable::new("1-59/5,3-59/5 * * * *", 300, &[60, 180]),
    Timetable::new("every 3m", 180, &[0]),
];

pub(super) const REPLICAS: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Story {
    pub(super) settings: Settings,
    /// What the runs do, in turn.
    pub(super) work: Vec<Work>,
    /// Each event is followed by a wait of this many seconds.
    pub(super) events: Vec<(Event, u64)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub(super) seconds: u64,
    pub(super) succeeds: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The replica starts. If it is running, it is stopped first.
    Start(usize),
    Stop(usize),
    Crash(usize),
    /// All replicas stop, and are started again after this many seconds.
    Downtime(u64),
    /// All replicas are replaced by ones with these settings.
    Edit(Settings),
    /// For this many seconds, all requests get this fault.
    Outage(Injection, u64),
    /// This many requests of runs pass before the fault hits one. Reads by a replica that is only waiting do not count.
    Fault(Fault, u8),
    LoseLock,
    Pause(Option<u64>),
    Resume,
    Reset,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Request(Injection),
    LostLock,
    Crash,
}

pub(super) fn stories() -> impl Strategy<Value = Story> {
    let seconds = select(&[1, 1, 1, 1, 20, 20, 70, 290][..]);
    let work = (seconds, weighted(0.5)).prop_map(|(seconds, succeeds)| Work { seconds, succeeds });
    let wait = select(&[1, 15, 37, 70, 130, 250][..]);
    (settings(), vec(work, 1..6), vec((event(), wait), 1..14)).prop_map(|(settings, work, events)| Story {
        settings,
        work,
        events,
    })
}

fn settings() -> impl Strategy<Value = Settings> {
    Settings::any(TIMETABLES, &[7, 25, 80])
}

fn event() -> impl Strategy<Value = Event> {
    use Injection::{HangAfter, HangBefore, LoseReply, Refuse};
    let injection = || select(&[Refuse, LoseReply, HangBefore, HangAfter][..]);
    let length = || select(&[5, 50, 140, 400][..]);
    let fault = prop_oneof![injection().prop_map(Fault::Request), Just(Fault::LostLock), Just(Fault::Crash)];
    prop_oneof![
        5 => (0..REPLICAS).prop_map(Event::Start),
        1 => (0..REPLICAS).prop_map(Event::Stop),
        1 => (0..REPLICAS).prop_map(Event::Crash),
        2 => length().prop_map(Event::Downtime),
        2 => settings().prop_map(Event::Edit),
        2 => (injection(), select(&[5, 50, 140][..])).prop_map(|(fault, length)| Event::Outage(fault, length)),
        4 => (fault, 0..10_u8).prop_map(|(fault, passing)| Event::Fault(fault, passing)),
        1 => Just(Event::LoseLock),
        1 => option::weighted(0.8, length()).prop_map(Event::Pause),
        1 => Just(Event::Resume),
        2 => Just(Event::Reset),
    ]
}
