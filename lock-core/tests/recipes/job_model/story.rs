//! Generates what happens to a job.

use lock_core::recipes::Outcome;
use proptest::{bool::weighted, collection::vec, option, prelude::*, sample::select, strategy::Union};

use crate::timetable::{DAY, HOUR, Settings, Timetable};

const TIMETABLES: &[Timetable] = &[
    Timetable::new("10 * * * *", HOUR, &[600]),
    Timetable::new("10,40 * * * *", HOUR, &[600, 2400]),
    Timetable::new("12,40 * * * *", HOUR, &[720, 2400]),
    Timetable::new("*/2 * * * *", 120, &[0]),
    Timetable::new("10 3 * * *", DAY, &[3 * HOUR + 600]),
    Timetable::new("every 1h", HOUR, &[0]),
    Timetable::new("every 1day", DAY, &[0]),
];

pub(super) const KEYS: [&str; 2] = ["v1", "v2"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A machine tries to start the job.
    Start {
        target: Target,
        again: bool,
        call: Call,
    },
    /// The latest run that has not ended yet ends.
    End(End),
    /// The oldest run that has not ended yet ends. It may have been detached, or have lost its lock.
    EndOldest(End),
    /// The running job loses its lock, but its process lives on.
    LoseLock,
    Reset(Option<&'static str>),
    Pause(Option<u64>),
    Resume,
    Forget,
    /// Later starts use these settings.
    Edit(Settings),
    /// The job is forced to run this many times in a row.
    Rerun(Target, End, u8),
    Wait(u64),
    /// Time passes until this many seconds after a moment at which the rules change.
    WaitFor(Moment, i64),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// The slot that lies this many slots before the current one.
    Slot(u8),
    Key(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Once,
    OnceWith,
    Begin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Complete,
    Fail(Outcome),
    Drop,
    Detach,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    NextTime,
    Retry,
    CatchUpLimit,
    EndOfPause,
}

/// A fault, and the number of requests of the step that pass before it.
pub(super) type Fault = (FaultKind, u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    LostRequest,
    LostReply,
    /// Only writes are counted for this fault.
    DeniedWrite,
    LostLock,
    Crash,
}

pub(super) type Story = (Settings, Vec<(Step, Option<Fault>)>);

pub(super) fn stories() -> impl Strategy<Value = Story> {
    let episodes = vec(episode(), 1..16).prop_map(|episodes| episodes.concat());
    (settings(), episodes)
}

fn settings() -> impl Strategy<Value = Settings> {
    Settings::any(TIMETABLES, &[5, 100, 1000, 3000])
}

/// Returns a few steps that belong together. Independent steps would rarely get a job far.
fn episode() -> impl Strategy<Value = Vec<(Step, Option<Fault>)>> {
    let step = |step: BoxedStrategy<Step>| (step, fault()).boxed();
    let calm = |step: Step| Just((step, None)).boxed();
    let (start, current) = (step(start(target()).boxed()), step(start(Just(Target::Slot(0))).boxed()));
    let (finish, late_finish) =
        (step(end().prop_map(Step::End).boxed()), step(end().prop_map(Step::EndOldest).boxed()));
    let fail = step(failure().prop_map(Step::End).boxed());
    let (wait, next_time) = (step(wait().boxed()), step(next_time().boxed()));
    let retry = step((-1..=1_i64).prop_map(|offset| Step::WaitFor(Moment::Retry, offset)).boxed());
    let edit = step(settings().prop_map(Step::Edit).boxed());
    let pause = step(option::weighted(0.8, select(&[3, 100, 2000][..])).prop_map(Step::Pause).boxed());
    let reset = step(option::weighted(0.3, select(&KEYS[..])).prop_map(Step::Reset).boxed());
    let (resume, forget) = (step(Just(Step::Resume).boxed()), step(Just(Step::Forget).boxed()));
    let rerun = (target(), end(), select(&[6, 19, 20][..]))
        .prop_map(|(target, end, count)| Step::Rerun(target, end, count));
    let (rerun, lose_lock, detach) =
        (step(rerun.boxed()), calm(Step::LoseLock), calm(Step::End(End::Detach)));
    let episodes: [(u32, &[_]); 17] = [
        (20, &[&start, &finish]),
        (12, &[&next_time, &current, &finish]),
        (8, &[&wait, &start, &finish]),
        (6, &[&start, &wait, &finish]),
        (8, &[&current, &fail, &retry, &current, &finish]),
        (3, &[&start, &lose_lock, &late_finish]),
        (3, &[&start, &lose_lock, &wait, &start, &late_finish, &finish]),
        (3, &[&start, &detach, &next_time, &current, &finish, &late_finish]),
        (2, &[&start]),
        (4, &[&late_finish]),
        (8, &[&reset]),
        (3, &[&forget]),
        (2, &[&pause, &wait, &resume]),
        (3, &[&pause, &next_time, &start, &wait, &resume]),
        (8, &[&edit, &current, &finish]),
        (4, &[&wait, &edit]),
        (2, &[&rerun]),
    ];
    let episodes =
        episodes.map(|(weight, steps)| (weight, steps.iter().copied().cloned().collect::<Vec<_>>()));
    Union::new_weighted(episodes.into())
}

fn target() -> impl Strategy<Value = Target> {
    prop_oneof![
        12 => Just(Target::Slot(0)),
        3 => Just(Target::Slot(1)),
        1 => Just(Target::Slot(2)),
        4 => select(&KEYS[..]).prop_map(Target::Key),
    ]
}

fn start(target: impl Strategy<Value = Target>) -> impl Strategy<Value = Step> {
    (target, weighted(0.12), select(&[Call::Once, Call::OnceWith, Call::Begin][..]))
        .prop_map(|(target, again, call)| Step::Start { target, again, call })
}

fn end() -> impl Strategy<Value = End> {
    prop_oneof![4 => Just(End::Complete), 6 => failure(), 1 => Just(End::Detach)]
}

fn failure() -> impl Strategy<Value = End> {
    use Outcome::{Done, Failed, Interrupted, Killed, TimedOut};
    let outcomes = select(&[Failed(None), Failed(Some(3)), Killed(9), Done, Interrupted, TimedOut][..]);
    prop_oneof![3 => outcomes.prop_map(End::Fail), 1 => Just(End::Drop)]
}

fn wait() -> impl Strategy<Value = Step> {
    use Moment::{CatchUpLimit, EndOfPause, Retry};
    prop_oneof![
        5 => select(&[5, 50, 700, HOUR, 5 * HOUR, DAY, 40 * DAY][..]).prop_map(Step::Wait),
        2 => next_time(),
        4 => (select(&[Retry, CatchUpLimit, EndOfPause][..]), -1..=1_i64)
            .prop_map(|(moment, offset)| Step::WaitFor(moment, offset)),
    ]
}

fn next_time() -> impl Strategy<Value = Step> {
    let offsets = select(&[0, -31, -30, -13, -12, -1, 1, 11, 12, 59, 60, 300][..]);
    offsets.prop_map(|offset| Step::WaitFor(Moment::NextTime, offset))
}

fn fault() -> impl Strategy<Value = Option<Fault>> {
    use FaultKind::{Crash, DeniedWrite, LostLock, LostReply, LostRequest};
    let kinds = select(&[LostRequest, LostReply, LostLock, Crash][..]);
    option::weighted(
        0.2,
        prop_oneof![2 => (kinds.clone(), 0..4_u8), 2 => (kinds, 0..14_u8), 1 => (Just(DeniedWrite), 0..3_u8)],
    )
}
