//! Helpers for a backend's tests outside the conformance suite. They panic if an expected event does not happen in
//! time.

use std::{
    env,
    future::Future,
    pin::pin,
    process::{Child, Command},
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

use lock_core::{
    Result,
    backend::{Attempt, Backend, Busy, Claim, Grant},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

use crate::{process::wait_until_stopped, servers::free_address};

/// A generous timeout for operations that should succeed. A test fails if an operation takes longer.
pub const TIMEOUT: Duration = Duration::from_secs(30);

const PAUSE: Duration = Duration::from_millis(10);

/// Returns the port of a [`free_address`].
///
/// # Panics
///
/// Panics if this machine has no address 127.0.0.1.
pub fn free_port() -> u16 {
    free_address().unwrap_or_else(|error| panic!("no free port: {error}")).port()
}

/// Reruns the current test in a child process, and returns `true` once it has passed there. Returns `false` if the test
/// already runs alone.
///
/// Begin a test with `if passed_alone() { return; }` if it measures or changes process-wide state.
///
/// # Panics
///
/// Panics if the test fails in the child process.
#[must_use]
pub fn passed_alone() -> bool {
    // libtest names a thread after its test, unless it runs one test at a time.
    let test = thread::current().name().unwrap_or("main").to_owned();
    if test == "main" || env::args().any(|argument| argument == "--exact") {
        return false;
    }
    let output = env::current_exe()
        .and_then(|program| Command::new(program).args(["--include-ignored", "--exact", &test]).output());
    let output = output.unwrap_or_else(|error| panic!("{test} cannot be started: {error}"));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(" 1 passed;"), "{text}");
    true
}

/// Acquires a lock that must be free.
///
/// # Panics
///
/// Panics unless the backend grants the lock.
pub async fn held(backend: &impl Backend, claim: &Claim) -> Grant {
    match backend.acquire(claim).await {
        Ok(Attempt::Held(grant)) => grant,
        other => panic!("not granted: {other:?}"),
    }
}

/// Asks for a lock that must be busy.
///
/// # Panics
///
/// Panics unless the backend answers that the lock is busy.
pub async fn busy(backend: &impl Backend, claim: &Claim) -> Busy {
    match backend.acquire(claim).await {
        Ok(Attempt::Busy(busy)) => busy,
        other => panic!("not busy: {other:?}"),
    }
}

/// Repeats a request until the claim is granted. Transient errors are ignored.
///
/// # Panics
///
/// Panics on a permanent error, or if the request has not succeeded after [`TIMEOUT`].
pub async fn held_eventually(backend: &impl Backend, claim: &Claim) -> Grant {
    let since = Instant::now();
    loop {
        if let Attempt::Held(grant) = until_answered(|| backend.acquire(claim)).await {
            return grant;
        }
        assert!(since.elapsed() < TIMEOUT, "never granted");
        sleep(PAUSE).await;
    }
}

/// Repeats a request until the server answers.
///
/// # Panics
///
/// Panics on a permanent error, or if the server has not answered after [`TIMEOUT`].
pub async fn until_answered<T, F: Future<Output = Result<T>>>(mut request: impl FnMut() -> F) -> T {
    let since = Instant::now();
    loop {
        match timeout(Duration::from_millis(500), request()).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(failure)) => assert!(failure.is_transient(), "{failure:?}"),
            Err(_) => {}
        }
        assert!(since.elapsed() < TIMEOUT, "never answered");
        sleep(PAUSE).await;
    }
}

/// Polls the future of a request once, so that the request is sent, and drops it.
pub fn abandon<T>(request: impl Future<Output = T>) {
    let _ = pin!(request).poll(&mut Context::from_waker(Waker::noop()));
}

/// Stops a process, and waits until none of its threads runs.
///
/// # Panics
///
/// Panics if the process has ended.
pub fn pause(process: &Child) {
    tell(process, Signal::STOP);
    wait_until_stopped(process.id());
}

/// Continues a process after [`pause`].
///
/// # Panics
///
/// Panics if the process has ended.
pub fn resume(process: &Child) {
    tell(process, Signal::CONT);
}

fn tell(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).expect("the process is there");
}

/// Waits until a condition is true.
///
/// # Panics
///
/// Panics if the condition is still false after [`TIMEOUT`].
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let since = Instant::now();
    while !condition() {
        assert!(since.elapsed() < TIMEOUT, "did not happen: {what}");
        sleep(PAUSE).await;
    }
}
