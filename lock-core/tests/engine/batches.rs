//! Tests `Batches` with a fake server whose answers each test supplies.

use std::{sync::Arc, time::Duration};

use lock_conformance::support::{TIMEOUT, abandon};
use lock_core::{
    Error, ErrorKind, Name, Result,
    backend::{Batch, Batched, Batches, Claim, Owner, PausedClock, Turn},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinHandle, yield_now},
    time::timeout,
};

type Reply = oneshot::Sender<Result<Vec<Option<u32>>>>;

/// A fake backend that passes each batch to the test for an answer. A request is a number, and a batch has up to three
/// requests.
#[derive(Debug)]
struct Numbers(mpsc::UnboundedSender<(Vec<u32>, Reply)>);

impl Batch for Numbers {
    type Request = u32;
    type Answer = u32;

    const UNDER_WAY: usize = 1;

    fn fits(&self, batch: &[u32], _next: &u32) -> bool {
        batch.len() < 3
    }

    async fn send(&self, requests: &[u32]) -> Result<Vec<Option<u32>>> {
        let (reply, answers) = oneshot::channel();
        self.0.send((requests.to_vec(), reply)).unwrap();
        answers.await.unwrap()
    }
}

struct Scene {
    batches: Batches<Numbers>,
    sent: mpsc::UnboundedReceiver<(Vec<u32>, Reply)>,
    lease: Duration,
}

impl Scene {
    /// Creates the fixture, which needs paused time. With a real clock, one request could stop waiting for a batch
    /// before the next request arrives.
    fn new() -> Self {
        let (sender, sent) = mpsc::unbounded_channel();
        let batches = Batches::with_clock(Numbers(sender), Arc::new(PausedClock::new())).unwrap();
        Self { batches, sent, lease: Duration::from_secs(600) }
    }

    fn claim(&self, number: u32) -> Claim {
        let owner = Owner::from_bytes(u128::from(number).to_be_bytes());
        Claim::new(Name::new(number.to_string()).unwrap(), owner, self.lease)
    }

    /// Starts a request while no other request is in flight, and returns its turn.
    async fn first(&self) -> Turn<Numbers> {
        match self.batches.join(&self.claim(0), || unreachable!("it need not wait")).await.unwrap() {
            Batched::Alone(turn) => turn,
            Batched::Answered(_) => panic!("nothing was sent"),
        }
    }

    /// Sends these requests in one batch.
    async fn batch(&mut self, numbers: &[u32]) -> (Vec<JoinHandle<Result<Option<u32>>>>, Reply) {
        let turn = self.first().await;
        let tasks = numbers.iter().map(|number| self.start(*number)).collect();
        yield_now().await;
        drop(turn);
        yield_now().await;
        let (requests, reply) = self.sent.try_recv().unwrap();
        assert_eq!(requests, numbers);
        (tasks, reply)
    }

    /// Spawns a request. The task returns `None` if the request must be sent individually.
    fn start(&self, number: u32) -> JoinHandle<Result<Option<u32>>> {
        let (batches, claim) = (self.batches.clone(), self.claim(number));
        tokio::spawn(async move {
            Ok(match batches.join(&claim, || number).await? {
                Batched::Answered(answer) => Some(answer),
                Batched::Alone(_) => None,
            })
        })
    }
}

async fn answers(tasks: Vec<JoinHandle<Result<Option<u32>>>>) -> Vec<Result<Option<u32>, ErrorKind>> {
    let mut answers = Vec::new();
    for task in tasks {
        answers.push(timeout(TIMEOUT, task).await.unwrap().unwrap().map_err(|error| error.kind()));
    }
    answers
}

#[tokio::test(start_paused = true)]
async fn each_request_gets_its_own_answer_or_goes_alone() {
    let mut scene = Scene::new();
    let (tasks, reply) = scene.batch(&[1, 2, 3]).await;
    reply.send(Ok(vec![None, Some(20)])).unwrap();
    assert_eq!(answers(tasks).await, [Ok(None), Ok(Some(20)), Ok(None)]);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_an_error_for_all() {
    let mut scene = Scene::new();
    let (tasks, reply) = scene.batch(&[1, 2]).await;
    reply.send(Err(Error::new(ErrorKind::Unavailable, "reset"))).unwrap();
    assert_eq!(answers(tasks).await, [Err(ErrorKind::Unavailable); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_stops_no_other_and_batches_keep_their_limit() {
    let mut scene = Scene::new();
    let _hanging = scene.first().await;
    let tasks: Vec<_> = (1..=100).map(|number| scene.start(number)).collect();
    let server = async {
        while let Some((requests, reply)) = scene.sent.recv().await {
            assert_eq!(requests.len(), 3);
            reply.send(Ok(requests.into_iter().map(Some).collect())).unwrap();
        }
    };
    let answers = tokio::select! {
        answers = answers(tasks) => answers,
        () = server => unreachable!("the scene has the sender"),
    };
    assert!(answers.iter().zip(1..).all(|(answer, number)| [Ok(None), Ok(Some(number))].contains(answer)));
    assert_eq!(answers.iter().filter(|answer| **answer == Ok(None)).count(), 1);
}

#[tokio::test]
async fn the_real_clock_ends_a_wait_too() {
    let (sender, sent) = mpsc::unbounded_channel();
    let scene = Scene { batches: Batches::new(Numbers(sender)).unwrap(), sent, ..Scene::new() };
    let _hanging = scene.first().await;
    assert_eq!(answers(vec![scene.start(1)]).await, [Ok(None)]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_dropped_while_it_waited_is_never_sent() {
    let mut scene = Scene::new();
    let turn = scene.first().await;
    for number in 1..=3 {
        abandon(scene.batches.join(&scene.claim(number), || number));
    }
    drop(turn);
    yield_now().await;
    assert!(scene.sent.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_release_never_overtakes_the_batch_with_its_acquire() {
    let mut scene = Scene::new();
    let (mut tasks, reply) = scene.batch(&[1, 2]).await;
    let given_up = tasks.remove(0);
    given_up.abort();
    assert!(given_up.await.unwrap_err().is_cancelled());
    let release = scene.start(1);
    // A request for another claim does not have to wait for the batch to finish.
    tokio::select! {
        answers = answers(vec![scene.start(3)]) => assert_eq!(answers, [Ok(None)]),
        _ = scene.sent.recv() => panic!("the release is in a second batch"),
    }
    assert!(!release.is_finished(), "the release went before the batch had ended");
    reply.send(Ok(vec![Some(10), Some(20)])).unwrap();
    tasks.push(release);
    assert_eq!(answers(tasks).await, [Ok(Some(20)), Ok(None)]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_dropped_with_its_last_caller() {
    let mut scene = Scene::new();
    let (tasks, mut reply) = scene.batch(&[1, 2]).await;
    tasks.iter().for_each(JoinHandle::abort);
    timeout(TIMEOUT, reply.closed()).await.unwrap();
    timeout(TIMEOUT, scene.batches.in_order(&scene.claim(1))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_stays_does_not_keep_the_others_in_an_overdue_batch() {
    let mut scene = Scene { lease: Duration::from_secs(1), ..Scene::new() };
    let (mut tasks, _reply) = scene.batch(&[1, 2]).await;
    tasks.pop().unwrap().abort();
    assert_eq!(answers(tasks).await, [Err(ErrorKind::Timeout)]);
    timeout(TIMEOUT, scene.batches.in_order(&scene.claim(2))).await.unwrap();
}

/// Like [`Numbers`], but sets `IN_HALVES` and does not limit the size of a batch.
struct Halves(Numbers);

impl Batch for Halves {
    type Request = u32;
    type Answer = u32;

    const UNDER_WAY: usize = 2;
    const IN_HALVES: bool = true;

    fn fits(&self, _batch: &[u32], _next: &u32) -> bool {
        true
    }

    async fn send(&self, requests: &[u32]) -> Result<Vec<Option<u32>>> {
        self.0.send(requests).await
    }
}

#[tokio::test(start_paused = true)]
async fn one_half_is_sent_again_before_the_other_gets_its_answers() {
    let ((sender, mut sent), (answered, mut answers)) =
        (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let batches = Batches::with_clock(Halves(Numbers(sender)), Arc::new(PausedClock::new())).unwrap();
    let scene = Scene::new();
    let mut hanging = Vec::new();
    for number in [100, 101] {
        hanging.push(batches.join(&scene.claim(number), || number).await.unwrap());
    }
    for number in 0..20 {
        let (batches, claim, answered) = (batches.clone(), scene.claim(number), answered.clone());
        tokio::spawn(async move {
            while let Ok(Batched::Answered(answer)) = batches.join(&claim, || number).await {
                answered.send(answer).unwrap();
            }
        });
    }
    let mut next_batch = async || timeout(TIMEOUT, sent.recv()).await.unwrap().unwrap();
    let mut halves = vec![next_batch().await, next_batch().await];
    for _ in 0..3 {
        for (requests, reply) in halves.drain(..) {
            assert_eq!(requests.len(), 10);
            reply.send(Ok(requests.into_iter().map(Some).collect())).unwrap();
        }
        for _ in 0..2 {
            let (requests, reply) = next_batch().await;
            assert_eq!(std::iter::from_fn(|| answers.try_recv().ok()).collect::<Vec<_>>(), requests);
            halves.push((requests, reply));
        }
    }
}
