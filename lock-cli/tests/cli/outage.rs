//! COMMAND ends while the server is unavailable.

use std::{fs, thread, time::Duration};

use rustix::process::Signal;

use crate::support::{Place, Process, Redis, code, free_port, run_at, until};

#[test]
fn the_lock_is_released_when_the_server_is_back() {
    let (place, redis) = (Place::new(), Redis::start());
    let mut run = end_command_during_an_outage(&place, &redis);
    // The outage is much longer than the timeout of a request.
    thread::sleep(Duration::from_secs(3));
    redis.ask("REPLICAOF NO ONE");
    assert_eq!(run.code(), Some(3));
    let next = run_at(&redis.url(), &place.path(""), &["n", "--no-wait", "--", "true"]).output().unwrap();
    assert_eq!(code(&next), 0, "{}", run.errors());
}

#[test]
fn a_signal_ends_the_retries_and_the_code_of_command_is_kept() {
    let (place, redis) = (Place::new(), Redis::start());
    let mut run = end_command_during_an_outage(&place, &redis);
    run.signal(Signal::TERM);
    assert_eq!(run.code(), Some(3));
    run.says("polylock: could not release \"n\"");
}

/// Returns when COMMAND has exited with 3, and the first release has failed.
fn end_command_during_an_outage(place: &Place, redis: &Redis) -> Process {
    let url = format!("{}?ttl=1h&request_timeout=300ms", redis.url());
    let script = "touch held; while ! [ -e enough ]; do sleep 0.01; done; exit 3";
    let run = Process::start(&mut run_at(&url, &place.path(""), &["n", "-v", "--", "sh", "-c", script]));
    until("the lock is held", || place.path("held").exists());
    // A replica keeps its data and refuses all writes, as in a failover.
    redis.ask(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    fs::write(place.path("enough"), "").unwrap();
    run.says("could not release");
    run
}
