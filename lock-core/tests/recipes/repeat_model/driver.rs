//! Plays a story with real replicas, and notes what they do.

use std::sync::Arc;

use lock_core::{
    __private::unless_busy,
    Lock, Locks,
    backend::{Clock, Mutex},
    memory::Memory,
    recipes::Attempt,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    story::{Event, Fault, REPLICAS, Story, Work},
    timeline::{Millis, NEVER, Run, SECOND, Timeline},
};
use crate::{
    calendar::{Calendar, at},
    support::{
        World,
        faulty::{Faulty, Injection, RequestKind},
        millis, secs,
    },
    timetable::{HOUR, Settings, second},
};

/// Plays the story, and then lets the replicas run undisturbed for a while. Also returns when that has ended.
pub(super) async fn play(story: &Story) -> (Timeline, Millis) {
    let world = World::new();
    let calendar = Calendar::new(&world);
    let operator = calendar.replica(&world).0;
    let shared = Shared { calendar, store: world.store, work: story.work.clone(), state: Mutex::default() };
    let mut driver =
        Driver { shared: Arc::new(shared), operator, settings: story.settings, places: Default::default() };
    // Events happen between whole seconds, so that none coincides with a scheduled time.
    sleep(secs(HOUR + 100) + millis(500)).await;
    driver.start(0);
    for (event, wait) in &story.events {
        driver.play(*event).await;
        sleep(secs(*wait)).await;
    }
    sleep(secs(150)).await;
    let timeline = std::mem::take(&mut driver.shared.state.lock().timeline);
    (timeline, driver.shared.now())
}

struct Driver {
    shared: Arc<Shared>,
    operator: Lock,
    settings: Settings,
    places: [Option<Replica>; REPLICAS],
}

#[derive(Clone)]
struct Replica {
    index: usize,
    stop: CancellationToken,
    crash: CancellationToken,
}

struct Shared {
    calendar: Calendar,
    store: Memory,
    work: Vec<Work>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    timeline: Timeline,
    /// The fault of the latest outage, and its end.
    outage: Option<(Injection, Millis)>,
    /// The next fault, and the number of requests that pass before it.
    fault: Option<(Fault, u8)>,
}

impl Driver {
    async fn play(&mut self, event: Event) {
        let (shared, now) = (self.shared.clone(), self.shared.now());
        match event {
            Event::Start(place) => self.start(place),
            Event::Stop(place) => drop(self.stop(place)),
            Event::Crash(place) => self.places[place].take().iter().for_each(|replica| shared.crash(replica)),
            Event::Downtime(seconds) => self.restart(seconds).await,
            Event::Edit(settings) => {
                self.settings = settings;
                self.restart(1).await;
            }
            Event::Outage(injection, seconds) => {
                shared.state.lock().outage = Some((injection, now + seconds * SECOND))
            }
            Event::Fault(fault, passing) => shared.state.lock().fault = Some((fault, passing)),
            Event::LoseLock => {
                let was_held = shared.store.revoke(self.operator.name());
                shared.state.lock().timeline.faults.extend(was_held.then_some(now));
            }
            Event::Pause(_)
                if shared.state.lock().timeline.pauses.last().is_some_and(|it| it.contains(&now)) => {}
            Event::Pause(seconds) => {
                self.operator.pause(seconds.map(secs)).await.unwrap();
                shared.state.lock().timeline.pauses.push(now..seconds.map_or(NEVER, |it| now + it * SECOND));
            }
            Event::Resume => {
                if self.operator.resume().await.unwrap().is_some() {
                    shared.state.lock().timeline.pauses.last_mut().unwrap().end = now;
                }
            }
            Event::Reset => {
                if let Some(guard) = unless_busy(self.operator.try_acquire().await).unwrap() {
                    let cleared = guard.reset_slots().await.unwrap();
                    shared.state.lock().timeline.resets.extend(cleared.map(|_| now));
                }
            }
        }
    }

    async fn restart(&mut self, seconds: u64) {
        let places: Vec<_> =
            (0..REPLICAS).filter(|place| self.stop(*place).is_some() || *place == 0).collect();
        sleep(secs(seconds)).await;
        places.into_iter().for_each(|place| self.start(place));
    }

    fn stop(&mut self, place: usize) -> Option<Replica> {
        let replica = self.places[place].take()?;
        replica.stop.cancel();
        self.shared.end(&replica);
        Some(replica)
    }

    fn start(&mut self, place: usize) {
        self.stop(place);
        let (shared, schedule) = (self.shared.clone(), self.settings.schedule());
        let index = {
            let replicas = &mut shared.state.lock().timeline.replicas;
            replicas.push((self.settings, shared.now()..NEVER));
            replicas.len() - 1
        };
        let replica = Replica { index, stop: CancellationToken::new(), crash: CancellationToken::new() };
        self.places[place] = Some(replica.clone());
        let (backend, script) = Faulty::new(shared.store.clone());
        let (hooked, hooked_replica, mut is_busy) = (shared.clone(), replica.clone(), false);
        script.decide(move |kind| {
            is_busy = (is_busy || kind == RequestKind::Acquire) && kind != RequestKind::Release;
            hooked.inject(&hooked_replica, kind, is_busy || kind == RequestKind::Release)
        });
        let locks = Locks::with_clock(backend, World::options(), Arc::new(shared.calendar.clone())).unwrap();
        tokio::spawn(async move {
            let lock = locks.lock("report").unwrap();
            let work = |attempt| shared.work(index, attempt);
            tokio::select! {
                biased;
                () = replica.crash.cancelled() => {}
                result = lock.repeat(&schedule, replica.stop.cancelled(), work) => {
                    // If `repeat` gives up, the timeline shows a replica that is alive but runs nothing.
                    result.unwrap();
                }
            }
        });
    }
}

impl Shared {
    fn now(&self) -> Millis {
        self.calendar.wall_time().duration_since(at(0)).unwrap().as_millis().try_into().unwrap()
    }

    async fn work(&self, replica: usize, attempt: Attempt) -> Result<(), &'static str> {
        /// Notes the end of a run, also if its work is dropped.
        struct End<'a>(&'a Shared, usize, Option<bool>);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                if let Some(run) = self.0.state.lock().timeline.runs.get_mut(self.1) {
                    (run.during.end, run.succeeded) = (self.0.now(), self.2);
                }
            }
        }
        let (scheduled, number) = (second(attempt.scheduled) * SECOND, attempt.number);
        let mut end = {
            let runs = &mut self.state.lock().timeline.runs;
            runs.push(Run { replica, scheduled, number, during: self.now()..NEVER, succeeded: None });
            End(self, runs.len() - 1, None)
        };
        let Work { seconds, succeeds } = self.work[end.1 % self.work.len()];
        sleep(secs(seconds) + millis(13)).await;
        end.2.replace(succeeds);
        if succeeds { Ok(()) } else { Err("no paper") }
    }

    /// Chooses the fault for a request. `counts` says whether it brings the next single fault closer.
    fn inject(&self, replica: &Replica, kind: RequestKind, counts: bool) -> Injection {
        if replica.crash.is_cancelled() {
            return Injection::Refuse;
        }
        let (now, mut state) = (self.now(), self.state.lock());
        let fault = match (state.outage, &mut state.fault) {
            (Some((injection, end)), _) if now < end => Fault::Request(injection),
            (_, Some((_, passing @ 1..))) if counts => {
                *passing -= 1;
                return Injection::Pass;
            }
            (_, fault @ Some(_)) if counts => fault.take().unwrap().0,
            _ => return Injection::Pass,
        };
        state.timeline.faults.push(now);
        state.timeline.failed_writes.extend((kind == RequestKind::Write).then_some(now));
        drop(state);
        match fault {
            Fault::Request(injection) => injection,
            Fault::LostLock => {
                self.store.revoke(&"report".parse().unwrap());
                Injection::Pass
            }
            Fault::Crash => {
                self.crash(replica);
                Injection::HangBefore
            }
        }
    }

    /// Ends the replica at once. Its lock stays taken until its lease expires.
    fn crash(&self, replica: &Replica) {
        replica.crash.cancel();
        self.end(replica);
        self.state.lock().timeline.faults.push(self.now());
    }

    fn end(&self, replica: &Replica) {
        let (_, alive) = &mut self.state.lock().timeline.replicas[replica.index];
        alive.end = alive.end.min(self.now());
    }
}
