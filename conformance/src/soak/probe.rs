use std::{
    collections::VecDeque,
    io,
    sync::{Arc, MutexGuard},
    thread,
    time::Duration,
};

use lock_core::backend::Mutex;

use lock_core::{
    Name,
    backend::{Backend, Claim, Moment, Owner},
};
use tokio::{runtime::Builder, sync::oneshot, time::sleep};

use crate::Fixture;

/// A separate client that sends few requests. Its response times show how slow the server or the machine is,
/// independent of delays inside the clients under test.
#[derive(Debug, Default)]
pub(super) struct Probe {
    asked: Arc<Mutex<VecDeque<Question>>>,
    /// Dropping this sender stops the probe's thread.
    _stop: Option<oneshot::Sender<()>>,
}

/// The start and end of a request. It has no end until it is answered.
#[derive(Clone, Copy, Debug)]
struct Question {
    from: Moment,
    until: Option<Moment>,
}

const PAUSE: Duration = Duration::from_millis(100);

/// How long response times are kept. This covers the longest lease.
const REMEMBERED: Duration = Duration::from_secs(60);

impl Probe {
    /// Starts the probe on its own thread.
    pub(super) fn start(fixture: Arc<dyn Fixture>, url: String) -> io::Result<Self> {
        let asked = Arc::new(Mutex::new(VecDeque::new()));
        let (stop, stopped) = oneshot::channel::<()>();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let questions = asked.clone();
        thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = ask(&*fixture, &url, &questions) => {}
                    _ = stopped => {}
                }
            });
        });
        Ok(Self { asked, _stop: Some(stop) })
    }

    /// Waits for the first answer.
    pub(super) async fn connected(&self) {
        while lock(&self.asked).front().is_none_or(|first| first.until.is_none()) {
            sleep(PAUSE / 10).await;
        }
    }

    #[cfg(test)]
    pub(super) fn answers(&self, from: Moment, until: Moment) {
        lock(&self.asked).push_back(Question { from, until: Some(until) });
    }

    #[cfg(test)]
    pub(super) fn forget(&self) {
        lock(&self.asked).clear();
    }

    /// Returns the longest response time of the requests that overlap `from..until`. The time that
    /// `not_judged` returns for a request is subtracted.
    pub(super) fn slowest(
        &self,
        from: Moment,
        until: Moment,
        not_judged: impl Fn(Moment, Moment) -> Duration,
    ) -> Duration {
        let now = Moment::now();
        let waited = |question: &Question| {
            let end = question.until.unwrap_or(now);
            let overlaps = question.from < until && end > from;
            let took = end.saturating_since(question.from);
            overlaps.then(|| took.saturating_sub(not_judged(question.from, end)))
        };
        lock(&self.asked).iter().filter_map(waited).max().unwrap_or_default()
    }
}

async fn ask(fixture: &dyn Fixture, url: &str, asked: &Mutex<VecDeque<Question>>) {
    let mut backend = None;
    loop {
        let from = Moment::now();
        lock(asked).push_back(Question { from, until: None });
        while !is_answered(fixture, url, &mut backend).await {
            sleep(PAUSE / 10).await;
        }
        answered(&mut lock(asked), Moment::now());
        sleep(PAUSE).await;
    }
}

fn answered(asked: &mut VecDeque<Question>, now: Moment) {
    if let Some(last) = asked.back_mut() {
        last.until = Some(now);
    }
    while asked.front().is_some_and(|first| now.saturating_since(first.from) > REMEMBERED) {
        asked.pop_front();
    }
}

/// Releases a lock that does not exist, and returns `true` if the server answers.
async fn is_answered(fixture: &dyn Fixture, url: &str, backend: &mut Option<Box<dyn Backend>>) -> bool {
    if backend.is_none() {
        *backend = fixture.connect(url).await.ok();
    }
    let (Some(backend), Ok(name), Ok(owner)) = (backend, Name::new("probe"), Owner::random()) else {
        return false;
    };
    let claim = Claim::new(name, owner, Duration::from_secs(5));
    tokio::time::timeout(Duration::from_secs(1), backend.release(&claim))
        .await
        .is_ok_and(|answer| answer.is_ok())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
