//! The rules of a `Store`, tested by calling its methods directly.

use std::{collections::HashSet, sync::Arc, time::Duration};

use lock_core::{
    backend::{Claim, Moment},
    guarantees::Promise,
};
use lock_document::{Change, Document, Outcome as Answer, Version, testing::document};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::support::{MOST_POLLS, interleave};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
    raw_store::{RawStore, decided},
};

/// Defines a case for backends that may be built on a `Store`. The suite can detect a store only after connecting, but
/// the guarantees rule out most other backends in advance.
macro_rules! store_case {
    ($run:ident $(, $need:expr)?) => {
        case!($run, Need::Promised(Promise::Records), Need::Absent(Promise::Shares), Need::Absent(Promise::Fifo) $(, $need)?)
    };
}

pub(crate) const CASES: &[Case] = &[
    store_case!(a_read_sees_the_last_write_of_any_client).checks(Law::Current),
    store_case!(a_create_replaces_no_document),
    store_case!(only_the_current_version_is_replaced),
    store_case!(a_replacement_creates_no_document),
    store_case!(one_of_two_interleaved_writes_succeeds),
    store_case!(one_of_many_simultaneous_writes_succeeds),
    store_case!(a_version_changes_with_each_write_and_only_then).checks(Law::Versioned),
    store_case!(a_write_whose_reply_is_lost_is_not_sent_again, Need::Wire).checks(Law::SentOnce),
    store_case!(a_request_without_a_reply_has_a_transient_error, Need::Wire).checks(Law::HonestStore),
    store_case!(the_times_give_the_age_of_a_lease).checks(Law::Stamps),
];

/// The writes of one hold, in order.
const CHANGES: [Change; 5] =
    [Change::Grant, Change::Renewal, Change::Renewal, Change::Annotation, Change::Release];

/// Returns a new document as the protocol would write it for this change.
fn after(change: Change, claim: &Claim) -> lock_core::Result<Document> {
    document(claim, change != Change::Release, b"")
}

/// Creates the document of a new lock.
async fn created(test: &Test, store: &RawStore) -> Result<(Claim, Version), Failure> {
    let claim = test.long_claim(&test.name());
    let version = store.written(None, &after(Change::Release, &claim)?, Change::Release).await?;
    Ok((claim, version))
}

/// Both clients read before each write, so that a store with a cache would return a stale document. One of the
/// documents has nearly the maximum size.
async fn a_read_sees_the_last_write_of_any_client(test: Test) -> Outcome {
    let stores = [test.store().await?, test.store().await?];
    let (claim, mut version) = (test.long_claim(&test.name()), None);
    for store in &stores {
        expect_match!(store.read(&claim.name).await?, None, "before the first write");
    }
    for (change, writer) in [Change::Release].into_iter().chain(CHANGES).zip(stores.iter().cycle()) {
        let record = "ä😀'".repeat(if change == Change::Annotation { 34_000 } else { 1 });
        let written = document(&claim, change != Change::Release, record.as_bytes())?;
        version = Some(writer.written(version.as_ref(), &written, change).await?);
        for store in &stores {
            store.has(&written, "after a write").await?;
        }
    }
    Ok(())
}

async fn a_create_replaces_no_document(test: Test) -> Outcome {
    let stores = [test.store().await?, test.store().await?];
    let (claim, mut version) = (test.long_claim(&test.name()), None);
    for change in [Change::Release, Change::Grant, Change::Release] {
        let present = after(change, &claim)?;
        version = Some(stores[0].written(version.as_ref(), &present, change).await?);
        for client in &stores {
            let create =
                client.write_in_vain(None, &after(Change::Release, &claim)?, Change::Release).await?;
            expect_eq!(create, Answer::Conflict, "the lock already had a document");
            let snapshot = client.has(&present, "after a refused create").await?;
            expect_eq!(Some(snapshot.version), version, "after a refused create");
        }
    }
    Ok(())
}

async fn only_the_current_version_is_replaced(test: Test) -> Outcome {
    let stores = [test.store().await?, test.store().await?];
    let (claim, first) = created(&test, &stores[0]).await?;
    let mut version = first.clone();
    for (change, writer) in CHANGES.into_iter().zip(stores.iter().cycle()) {
        let present = after(change, &claim)?;
        let current = writer.written(Some(&version), &present, change).await?;
        for (store, outdated) in stores.iter().zip([&version, &first]) {
            let replace = store.write_in_vain(Some(outdated), &after(change, &claim)?, change).await?;
            expect_eq!(replace, Answer::Conflict, "Change::{change:?} on the outdated {outdated:?}");
        }
        writer.has(&present, "after a refused replacement").await?;
        version = current;
    }
    Ok(())
}

async fn a_replacement_creates_no_document(test: Test) -> Outcome {
    let store = test.store().await?;
    let ((_, version), claim) = (created(&test, &store).await?, test.long_claim(&test.name()));
    let changes: &[Change] =
        if Need::RecreatesKeys.met_by(test.fixture()) { &[Change::Renewal] } else { &CHANGES };
    for &change in changes {
        let replace = store.write_in_vain(Some(&version), &after(change, &claim)?, change).await?;
        expect_eq!(replace, Answer::Conflict, "Change::{change:?} of a missing document");
    }
    expect_match!(store.read(&claim.name).await?, None);
    Ok(())
}

/// Checks the answers to writes with the same condition. Returns the new version, or `None` if all met a conflict.
async fn only_winner(store: &RawStore, writes: Vec<(Document, Answer)>) -> Result<Option<Version>, Failure> {
    let winners: Vec<_> = writes.iter().filter(|(_, answer)| *answer != Answer::Conflict).collect();
    match winners[..] {
        [] => Ok(None),
        [(document, _)] => Ok(Some(store.has(document, "after a race").await?.version)),
        _ => Err(Failure::new(format!(
            "expected at most one of {} concurrent writes with the same condition to succeed, but saw {} succeed",
            writes.len(),
            winners.len()
        ))),
    }
}

/// Catches a client that checks the write's condition itself, instead of leaving the check to the server.
async fn one_of_two_interleaved_writes_succeeds(test: Test) -> Outcome {
    let (first, second) = (test.store().await?, test.store().await?);
    for change in [Change::Release, Change::Grant] {
        for polls in 1..=MOST_POLLS {
            let (claim, version) = match change {
                Change::Grant => {
                    created(&test, &first).await.map(|(claim, version)| (claim, Some(version)))?
                }
                _ => (test.long_claim(&test.name()), None),
            };
            let (one, other, version) = (after(change, &claim)?, after(change, &claim)?, version.as_ref());
            let both =
                interleave(first.write(version, &one, change), polls, second.write(version, &other, change));
            let Some((paused, between)) = both.await else { break };
            only_winner(&first, vec![(one, decided(paused)?), (other, decided(between)?)]).await?;
        }
    }
    Ok(())
}

/// Catches a server that checks the condition and writes in two separate steps.
async fn one_of_many_simultaneous_writes_succeeds(test: Test) -> Outcome {
    let stores = [Arc::new(test.store().await?), Arc::new(test.store().await?)];
    for _ in 0..test.rounds(8, 100) {
        let (claim, mut version) = (test.long_claim(&test.name()), None);
        for change in [Change::Release, Change::Grant] {
            let mut race = JoinSet::new();
            for store in stores.iter().cycle().take(4) {
                let (store, version, document) = (store.clone(), version.clone(), after(change, &claim)?);
                race.spawn(async move {
                    let answer = store.write(version.as_ref(), &document, change).await;
                    answer.map(|answer| (document, answer))
                });
            }
            let writes = decided(race.join_all().await.into_iter().collect::<lock_core::Result<Vec<_>>>())?;
            version = only_winner(&stores[0], writes).await?;
            if version.is_none() {
                break;
            }
        }
    }
    Ok(())
}

async fn a_version_changes_with_each_write_and_only_then(test: Test) -> Outcome {
    let (writer, reader) = (test.store().await?, test.store().await?);
    let (claim, mut version, mut earlier) = (test.long_claim(&test.name()), None, HashSet::new());
    for change in [Change::Release].into_iter().chain(CHANGES).chain(CHANGES) {
        let document = after(change, &claim)?;
        let written = writer.written(version.as_ref(), &document, change).await?;
        if !earlier.insert(written.clone()) {
            return Err(Failure::new(format!(
                "expected a new version after Change::{change:?}, but saw {written:?} again"
            )));
        }
        for store in [&reader, &writer] {
            let read = store.has(&document, "after a write").await?;
            expect_eq!(read.version, written, "a read returns the version that the write returned");
        }
        version = Some(written);
    }
    Ok(())
}

/// Returns the answers to a create and a replacement whose conditions hold, but whose replies are lost.
async fn without_replies(test: &Test, store: &RawStore) -> Result<Vec<lock_core::Result<Answer>>, Failure> {
    let ((existing, version), mut answers) = (created(test, store).await?, Vec::new());
    let new = test.long_claim(&test.name());
    for (claim, version, change) in [(new, None, Change::Release), (existing, Some(version), Change::Grant)] {
        // Open a connection first, so that the lost reply belongs to the write.
        store.read(&claim.name).await?;
        store.client.link.lose_next_reply();
        answers.push(store.write(version.as_ref(), &after(change, &claim)?, change).await);
    }
    Ok(answers)
}

/// If the store retried the write, the retry would conflict with the first attempt.
async fn a_write_whose_reply_is_lost_is_not_sent_again(test: Test) -> Outcome {
    for write in without_replies(&test, &test.store().await?).await? {
        expect_match!(
            write,
            Err(_) | Ok(Answer::Written { .. }),
            "the reply was lost, and nobody else wrote"
        );
    }
    Ok(())
}

async fn a_request_without_a_reply_has_a_transient_error(test: Test) -> Outcome {
    let store = test.store().await?;
    let (claim, version) = created(&test, &store).await?;
    for error in without_replies(&test, &store).await?.into_iter().filter_map(Result::err) {
        expect!(error.is_transient(), "a write whose reply was lost failed with {error:?}");
    }
    store.client.link.down();
    if let Ok(read) = timeout(test.ttl(), store.store.read(&claim.name)).await {
        expect_match!(read, Err(_), "the server was unreachable");
    }
    let free = after(Change::Release, &claim)?;
    for version in [None, Some(&version)] {
        if let Ok(write) = timeout(test.ttl(), store.write(version, &free, Change::Release)).await {
            expect_match!(write, Err(_), "the server was unreachable");
        }
    }
    Ok(())
}

/// The store's timestamps must give the true age of a lease. If the age is too high, leases end early, and if it is too
/// low, they end late.
async fn the_times_give_the_age_of_a_lease(test: Test) -> Outcome {
    let store = test.store().await?;
    let (claim, mut version) = created(&test, &store).await?;
    // Add a margin, because the clocks of the server and of this machine may run at slightly different rates.
    let tolerance = store.options.resolution + store.options.skew + Duration::from_millis(20);
    let pause = tolerance + Duration::from_millis(300);
    sleep(pause).await;
    for change in [Change::Grant, Change::Renewal] {
        let (document, sent) = (after(change, &claim)?, Moment::now());
        version = store.written(Some(&version), &document, change).await?;
        for waited in [Duration::ZERO, pause] {
            sleep(waited).await;
            let snapshot = store.has(&document, "after a write").await?;
            let (stamp, now) = snapshot
                .stamp
                .zip(snapshot.now)
                .ok_or_else(|| Failure::untested("the store reports no times"))?;
            let age = now.duration_since(stamp).unwrap_or_default();
            let least = waited.saturating_sub(tolerance + store.options.clock_lag);
            let most = Moment::now().saturating_since(sent) + tolerance;
            if !(least..=most).contains(&age) {
                let expected =
                    format!("expected `now - stamp` between {least:?} and {most:?} after Change::{change:?}");
                return Err(Failure::new(expected).but(&age));
            }
        }
    }
    Ok(())
}
