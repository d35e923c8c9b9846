//! Native functions for the pytest plugin.

use std::time::Duration;

use polylock::backend::Moment;
use pyo3::prelude::*;

use crate::{
    call::{Call, Kind},
    current_test::Test,
    errors::{Failure, Result},
    lock::Lock,
    session::{Server, Session},
};

/// How long [`revoke`] waits for holders to report the loss. A holder that has already lost the lock never reports it
/// again.
const LOST_BEFORE: Duration = Duration::from_secs(5);

#[pyfunction]
pub(crate) fn begin_test(number: u64, has_all_urls: bool) {
    Test { number, has_all_urls }.begin();
}

/// Ends the current test. Its sessions stay open for as long as a background worker uses them.
#[pyfunction]
pub(crate) fn end_test() {
    Test::end();
}

/// Returns a call that takes an in-memory lock away from its holders, and waits until they have noticed. The call
/// reports whether the lock had any holders.
#[pyfunction]
pub(crate) fn revoke(lock: &Lock) -> Result<Call> {
    let (mut sessions, test) = (Session::all(), Test::current().map(|test| test.number));
    sessions.retain(|session| session.test == test);
    let ended = move || -> u64 {
        let all = sessions.iter().filter_map(|session| Some(session.opened()?.statistics()));
        all.map(|statistics| statistics.lost + statistics.released).sum()
    };
    lock.call(Kind::Cancellable, async move |session, request| {
        let Server::Memory(store, _) = &session.server else {
            return Err(Failure::bug("this is not memory"));
        };
        let holders = request.lock(&session).await?.status().await?.holders.len();
        let (expected, give_up) = (ended() + holders as u64, Moment::now() + LOST_BEFORE);
        store.revoke(&request.name);
        while ended() < expected && Moment::now() < give_up {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(holders > 0)
    })
}
