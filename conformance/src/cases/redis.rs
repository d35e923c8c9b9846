//! Faults that are specific to Redis: flushed scripts, full memory, restricted users and closed connections.

use std::{error::Error as _, io, slice, time::Duration};

use lock_core::{
    __private::unless_busy,
    Ended, ErrorKind, Locks, Loss, Options,
    backend::{Moment, Release, Renewal, Shares},
    guarantees::{Fault, Promise},
    recipes::{Once, Slot},
};
use tokio::join;

use super::support::{next_request, outage_proof_client, renewals_reach, until};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    link::Link,
    logs::Capture,
};

const EVICTION: Promise = Promise::Exclusion(Fault::Eviction);

/// A password that must never appear in any output.
const SECRET: &str = "s3cr3t";

pub(crate) const CASES: &[Case] = &[
    case!(scripts_that_are_flushed_before_a_request_run_again, Need::Commands, Need::OwnServer),
    case!(a_server_that_is_read_only_for_a_while_costs_no_lock, Need::Commands, Need::OwnServer),
    case!(
        a_full_server_refuses_new_locks_and_keeps_the_old_ones,
        Need::Commands,
        Need::OwnServer,
        Need::Promised(EVICTION)
    ),
    case!(
        eviction_lets_two_hold_and_tokens_grow,
        Need::Commands,
        Need::OwnServer,
        Need::Promised(Promise::Fencing(Fault::Eviction))
    ),
    case!(a_lock_keeps_its_holder_when_its_key_is_evicted, Need::Commands, Need::OwnServer),
    case!(a_server_that_evicts_or_keeps_no_file_is_refused, Need::Commands, Need::OwnServer),
    case!(without_channels_clients_lock_and_wait, Need::Commands),
    case!(idle_connections_may_be_closed_by_the_server, Need::Commands, Need::OwnServer),
    case!(a_crash_storm_leaves_the_fencing_counters_and_nothing_else, Need::Commands, Need::OwnServer),
    case!(a_wrong_password_is_denied_at_once, Need::Commands),
    case!(a_password_that_changes_is_denied_and_not_tried_again_and_again, Need::Commands),
    case!(a_password_is_never_shown, Need::Commands, Need::OwnProcess),
];

/// Creates a user with a password and these ACL rules, and returns its URL.
fn user(test: &Test, link: &Link, name: &str, rules: &str) -> Result<String, Failure> {
    let password = format!(">{SECRET}");
    let mut words = vec!["ACL", "SETUSER", name, "reset", "on", &password];
    words.extend(rules.split(' '));
    test.command(&words)?;
    Ok(url(test, link, &format!("{name}:{SECRET}")))
}

fn url(test: &Test, link: &Link, who: &str) -> String {
    test.server().url(link.address()).replace("://", &format!("://{who}@"))
}

fn link(test: &Test) -> io::Result<Link> {
    let wire = test.server().wire().ok_or_else(|| io::Error::other("a server with commands has a wire"))?;
    Link::to(wire)
}

async fn scripts_that_are_flushed_before_a_request_run_again(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let (claim, rival) = (test.claim_for(&test.name(), 20.0), test.name());
    let rival = test.claim_for(&rival, 20.0);
    for _ in 0..3 {
        let flush = || test.command(&["SCRIPT", "FLUSH"]);
        flush()?;
        let token = raw.held(&claim).await?.token;
        flush()?;
        expect_eq!(raw.held(&claim).await?.token, token);
        flush()?;
        expect_match!(raw.renew(&claim).await?, Renewal::Kept(_));
        flush()?;
        expect_eq!(raw.renew(&rival).await?, Renewal::Lost);
        flush()?;
        expect_eq!(raw.release(&claim).await?, Release::Removed);
        flush()?;
        expect_eq!(raw.release(&claim).await?, Release::Absent);
    }
    Ok(())
}

/// The server refuses writes, as after an accidental failover, and recovers before any lease ends.
async fn a_server_that_is_read_only_for_a_while_costs_no_lock(test: Test) -> Outcome {
    let client = outage_proof_client(&test).await?;
    let (name, other) = (test.name(), test.name());
    let held = client.acquire(&name).await?;
    test.command(&["REPLICAOF", "127.0.0.1", "1"])?;
    // The server counts as promoted afterwards, so this lock has a short lease, for which it has to wait.
    let other = client.lock(&other).with_ttl(test.ttls(2.0))?;
    let failures = client.locks.statistics().renewal_failures;
    let refused = other.try_acquire().await.err().ok_or("a replica granted a lock")?;
    expect!(refused.is_transient(), "{refused}");
    until(&test, "a renewal", || client.locks.statistics().renewal_failures > failures).await?;
    expect!(held.check_held(), "lost by a refusal, before its time");
    test.command(&["REPLICAOF", "NO", "ONE"])?;
    drop(other.acquire_within(test.limit(12.0)).await?);
    expect!(held.check_held());
    expect_eq!(held.release().await?, Ended::Released);
    Ok(())
}

async fn a_full_server_refuses_new_locks_and_keeps_the_old_ones(test: Test) -> Outcome {
    let client = outage_proof_client(&test).await?;
    let (name, other) = (test.name(), test.name());
    let (held, dropped) = (client.acquire(&name).await?, client.acquire(&other).await?);
    test.command(&["CONFIG", "SET", "maxmemory", "1"])?;
    let refused = client.try_acquire(&test.name()).await.err().ok_or("a full server granted a lock")?;
    expect!(refused.is_transient(), "{refused}");
    expect!(refused.to_string().contains("memory"), "{refused}");
    renewals_reach(&test, &client, client.locks.statistics().renewals + 4).await?;
    expect!(held.check_held() && dropped.check_held(), "a full server lost a lock");
    expect_eq!(held.release().await?, Ended::Released);
    drop(dropped);
    test.command(&["CONFIG", "SET", "maxmemory", "0"])?;
    for name in [name, other] {
        let again = client.acquire_within(&name, test.limit(8.0)).await?;
        drop(again.ok_or("what was released is busy")?);
    }
    Ok(())
}

/// Shows why exclusion is not promised if the server may evict any key.
async fn eviction_lets_two_hold_and_tokens_grow(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let first = raw.held(&test.long_claim(&name)).await?;
    test.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random"])?;
    overflow(&test)?;
    expect_eq!(test.command(&["KEYS", "*"])?.trim(), "", "the counter of tokens is not evicted");
    let next = raw.held(&test.claim(&name)).await?.token;
    expect!(Moment::now() < first.lease.end(), "the first lease is over");
    expect!(next > first.token, "{next} after {}", first.token);
    Ok(())
}

/// Makes the server evict every key that its policy allows. The policy must be a random one, because with the others,
/// Redis 8 gives up as soon as a sample of its hash table is empty.
fn overflow(test: &Test) -> io::Result<()> {
    test.command(&["CONFIG", "SET", "maxmemory", "1"])?;
    let _ = test.command(&["SET", "filler", "x"]);
    test.command(&["CONFIG", "SET", "maxmemory", "1gb"]).map(drop)
}

async fn a_lock_keeps_its_holder_when_its_key_is_evicted(test: Test) -> Outcome {
    // This client believes that the server cannot evict.
    let intruder = test.raw_client().await?;
    test.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-random"])?;
    test.command(&["CONFIG", "SET", "maxmemory", "1gb"])?;
    let raw = test.raw_client().await?;
    for (shares, is_handed_over) in [(Shares::ALL, false), (Shares::ONE, false), (Shares::ALL, true)] {
        let name = test.name();
        let claim = test.long_claim(&name).sharing(shares).queued(true);
        let token = if is_handed_over {
            let first = test.long_claim(&name);
            raw.held(&first).await?;
            let notification = raw.notification(&claim).await?;
            raw.release(&first).await?;
            test.within(20.0, "the hand-over", notification).await?.ok_or("nothing was granted")?.token
        } else {
            raw.held(&claim).await?.token
        };
        let evict_key = || {
            overflow(&test)?;
            expect_eq!(test.command(&["EXISTS", &test.key(&name)?])?.trim(), "0", "the key is not evicted");
            Outcome::Ok(())
        };
        evict_key()?;
        let status = intruder.answer(|| intruder.backend.status(&name)).await?;
        expect_eq!(status.holders.iter().map(|holder| holder.token).collect::<Vec<_>>(), [Some(token)]);
        expect_eq!(intruder.answer(|| intruder.backend.names(name.as_str())).await?, slice::from_ref(&name));
        intruder.busy(&test.claim(&name).queued(false)).await?;
        evict_key()?;
        expect_match!(raw.renew(&claim).await?, Renewal::Kept(_));
        evict_key()?;
        expect!(intruder.evict(&name, claim.owner).await?);
        evict_key()?;
        expect_eq!(raw.renew(&claim).await?, Renewal::Evicted);
        evict_key()?;
        expect_eq!(raw.release(&claim).await?, Release::Removed);
        expect_eq!(test.command(&["KEYS", "*:copy"])?.trim(), "");
        expect!(intruder.held(&test.claim(&name)).await?.token > token);
    }
    Ok(())
}

async fn a_server_that_evicts_or_keeps_no_file_is_refused(test: Test) -> Outcome {
    test.command(&["CONFIG", "SET", "appendonly", "no"])?;
    let (name, slot) = (test.name(), Slot::key("v1")?);
    let client = test.client_with_exactly(Options::default()).await?;
    let lock = client.lock(&name);
    lock.acquire().await?.release().await?;
    let error = lock.wait_for_job(&slot).await.err().ok_or("a job was started")?;
    expect!(
        error.to_string().contains("--appendonly yes") && error.to_string().contains("accept=data-loss"),
        "{error}"
    );
    test.command(&["CONFIG", "SET", "appendonly", "yes"])?;
    let notices = async {
        loop {
            if let Ok(Once::Due(run)) = lock.wait_for_job(&Slot::key("v0")?).await {
                // A dropped run would release the lock in the background, perhaps after the status below is read.
                run.complete().await?;
                return Outcome::Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    test.within(20.0, "the client to notice the file", notices).await??;

    test.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"])?;
    test.command(&["CONFIG", "SET", "maxmemory", "1gb"])?;
    let client = test.client_with_exactly(Options::default()).await?;
    let lock = client.lock(&name);
    let error = lock.acquire().await.err().ok_or("a lock was granted")?;
    expect!(
        error.to_string().contains("maxmemory-policy") && error.to_string().contains("accept=eviction"),
        "{error}"
    );
    expect!(lock.status().await?.holders.is_empty());
    expect_match!(test.stall_proof_client().await?.lock(&name).wait_for_job(&slot).await?, Once::Due(_));
    Ok(())
}

/// Without channels there are no release notifications, so waiters poll.
async fn without_channels_clients_lock_and_wait(test: Test) -> Outcome {
    let (one, two) = (link(&test)?, link(&test)?);
    let url = user(&test, &one, "no-channels", "~* resetchannels +@all")?;
    // The leases are so long that only polling finds the release in time.
    let options = test.options().with_ttl(test.long());
    let holder = Locks::with_options(test.connect(&url).await?, options.clone())?;
    let url = self::url(&test, &two, &format!("no-channels:{SECRET}"));
    let waiter = Locks::with_options(test.connect(&url).await?, options)?;

    let name = test.name();
    let guard = holder.lock(name.as_str())?.acquire().await?;
    let lock = waiter.lock(name.as_str())?;
    expect!(unless_busy(lock.try_acquire().await)?.is_none());
    let asked = two.requests().total;
    let release = async {
        two.sent(|requests| requests.total > asked).await;
        guard.release().await
    };
    let (waited, released) = join!(lock.acquire_within(test.limit(10.0)), release);
    released?;
    unless_busy(waited)?.ok_or("the waiter was not notified and did not poll")?.release().await?;
    Ok(())
}

/// The server closes connections that are idle for a second, while locks are held and waited for.
async fn idle_connections_may_be_closed_by_the_server(test: Test) -> Outcome {
    let options =
        test.options().with_ttl(Duration::from_secs(30)).with_request_timeout(Duration::from_secs(2));
    let (holder, waiter) = (test.client_with(options.clone()).await?, test.client_with(options).await?);
    let name = test.name();
    let held = holder.acquire(&name).await?;
    let connections = holder.link.requests().connections;
    test.command(&["CONFIG", "SET", "timeout", "1"])?;
    let asked = next_request(&waiter);
    let hold = async {
        asked.await;
        // The server looks for idle clients about once a second.
        let closed = holder.link.sent(|requests| requests.connections > connections);
        let closed = tokio::time::timeout(Duration::from_secs(20), closed);
        closed.await.map_err(|_| "the idle connection was not closed, or nobody noticed")?;
        tokio::time::sleep(Duration::from_secs(test.rounds(0, 60).into())).await;
        expect!(held.check_held());
        expect_eq!(held.release().await?, Ended::Released);
        Outcome::Ok(())
    };
    let (waited, kept) = join!(waiter.acquire_within(&name, Duration::from_secs(120)), hold);
    kept?;
    drop(waited?.ok_or("the waiter did not get it")?);
    Ok(())
}

/// Processes die as holders and as waiters; two leases later only one small key for each name is left.
async fn a_crash_storm_leaves_the_fencing_counters_and_nothing_else(test: Test) -> Outcome {
    let names = [test.name(), test.name(), test.name()];
    for name in &names {
        let (mut holder, mut waiter) = (test.holder().await?, test.holder().await?);
        holder.acquire(name).await?;
        waiter.ask(name)?;
        test.sleep_ttls(0.1).await;
        waiter.kill()?;
        holder.kill()?;
    }
    tokio::time::sleep(test.lease() * 2).await;
    let keys = test.command(&["KEYS", "*"])?;
    let mut keys: Vec<&str> = keys.lines().filter(|key| !key.contains("{roll-call}")).collect();
    keys.sort_unstable();
    let mut expected = vec!["polylock:server-marker".to_owned()];
    for name in &names {
        expected.push(format!("{}:fence", test.key(name)?));
    }
    expected.sort_unstable();
    expect_eq!(keys, expected);
    expect_eq!(test.command(&["PUBSUB", "CHANNELS"])?, "");
    Ok(())
}

async fn a_wrong_password_is_denied_at_once(test: Test) -> Outcome {
    let link = link(&test)?;
    user(&test, &link, "denied", "~* &* +@all")?;
    let wrong = url(&test, &link, "denied:wrong");
    let denied = test.within(4.0, "an answer", test.connect(&wrong)).await?;
    let error = denied.err().ok_or("the wrong password was accepted")?;
    expect_eq!((error.kind(), error.is_transient()), (ErrorKind::Denied, false), "{error}");
    expect!(link.requests().connections <= 2, "asked again and again: {:?}", link.requests());
    Ok(())
}

/// The server refuses the next connection. An acquire fails immediately, and a held lock ends with its lease.
async fn a_password_that_changes_is_denied_and_not_tried_again_and_again(test: Test) -> Outcome {
    let link = link(&test)?;
    let url = user(&test, &link, "changed", "~* &* +@all")?;
    let locks = Locks::with_options(test.connect(&url).await?, test.options())?;
    let guard = locks.lock(test.name().as_str())?.acquire().await?;
    test.command(&["ACL", "SETUSER", "changed", "resetpass", ">another"])?;
    let (connections, cuts) = (link.requests().connections, link.cuts());
    link.cut();
    link.cut_more_than(cuts).await;

    let lock = locks.lock(test.name().as_str())?;
    let denied = async {
        loop {
            match unless_busy(lock.acquire_within(test.ttls(20.0)).await) {
                // A request that was in flight when the link was cut fails with a transient error.
                Err(error) if error.is_transient() => {}
                other => return other,
            }
        }
    };
    let error = test.within(6.0, "an answer", denied).await?.err().ok_or("the old password works")?;
    expect_eq!(error.kind(), ErrorKind::Denied, "{error}");
    expect_eq!(test.within(4.0, "the end of the lease", guard.ended()).await?, Ended::Lost(Loss::Expired));
    test.sleep_ttls(1.0).await;
    let tried = link.requests().connections - connections;
    expect!(tried <= 10, "{tried} connections with a password that is refused");
    Ok(())
}

/// Checks `Debug` output, errors and their sources, and the log at its most verbose level.
async fn a_password_is_never_shown(test: Test) -> Outcome {
    let log = Capture::new();
    let link = link(&test)?;
    let mut shown = Vec::new();

    let good = user(&test, &link, "shown", "~* &* +@all")?;
    let backend = test.connect(&good).await?;
    shown.push(format!("{backend:?}"));
    let locks = Locks::with_options(backend, test.options())?;
    let lock = locks.lock(test.name().as_str())?;
    let guard = lock.acquire().await?;
    let released = locks.lock(test.name().as_str())?.acquire().await?;
    shown.push(format!("{locks:?} {lock:?} {guard:?} {:?}", locks.guarantees()));
    link.down();
    errors(&mut shown, released.release().await.err());
    errors(&mut shown, locks.lock(test.name().as_str())?.try_acquire().await.err());
    shown.push(format!("{}", guard.ended().await));

    errors(&mut shown, test.connect(&good).await.err());
    link.heal();
    test.command(&["ACL", "SETUSER", "shown", "resetpass", ">another"])?;
    errors(&mut shown, test.connect(&good).await.err());
    let dead = std::net::TcpListener::bind(("127.0.0.1", 0))?.local_addr()?;
    let dead = test.server().url(Some(dead));
    errors(&mut shown, test.connect(&dead.replace("://", &format!("://shown:{SECRET}@"))).await.err());
    for bad in ["/x", "?nothing=1", "?protocol=9", ":99999", "?ttl=soon&prefix={"] {
        errors(&mut shown, test.connect(&format!("{good}{bad}")).await.err());
    }

    expect!(shown.len() >= 10, "{shown:?}");
    for text in &shown {
        expect!(!text.contains(SECRET), "{text}");
    }
    let text = log.text();
    expect!(!text.is_empty(), "nothing was logged");
    expect!(!text.contains(SECRET), "the password is in the log");
    Ok(())
}

/// Adds all formatted forms of the error and its sources to `shown`. Panics if there is no error.
fn errors(shown: &mut Vec<String>, error: Option<lock_core::Error>) {
    let Some(error) = error else { panic!("an error was expected; so far {shown:?}") };
    shown.push(format!("{error} {error:?} {error:#?}"));
    let mut cause = error.source();
    while let Some(error) = cause {
        shown.push(format!("{error} {error:?}"));
        cause = error.source();
    }
}
