//! The steps that all simulated holders share, and the checks of their results.

use lock_core::{Ended, ErrorKind, Guard, Loss, Name, Result, backend::Shares};
use tokio::time::{Instant, sleep};

use crate::{
    chance::{one_in, up_to},
    process::Process,
};

/// Waits for an acquire without a time limit, and checks that it fails only if a fault excuses that.
pub(super) async fn served<T>(
    process: &Process,
    name: &Name,
    acquire: impl Future<Output = Result<T>> + Send,
) -> Option<T> {
    let began = Instant::now();
    let error = match acquire.await {
        Ok(guard) => return Some(guard),
        Err(error) => error,
    };
    let is_excused = error.kind() == ErrorKind::Denied || !process.had_a_fair_chance_since(began);
    process.world.check(is_excused, name, || format!("{} is not served: {error}", process.label()));
    None
}

/// Works under a guard until `work` is over or the lock is lost.
pub(super) async fn hold(
    process: &Process,
    guard: &Guard,
    shares: Shares,
    work: impl Future<Output = ()> + Send,
) {
    let (world, name) = (&process.world, guard.name());
    let hold = world.holds.granted(world, guard, shares);
    let Err(loss) = guard.run(work).await else {
        world.count(|counts| counts.fair_holds += u64::from(process.had_a_fair_chance_since(Instant::now())));
        if shares == Shares::ALL && one_in(4) {
            write_to_register(process, guard, hold.grant);
        }
        return;
    };
    let (now, is_evicted) = (Instant::now(), world.claims.was_evicted(guard.owner()));
    world.log(name, || format!("{}: {}", process.label(), Ended::Lost(loss)));
    world.count(|counts| counts.losses += 1);
    world.check(is_evicted || !process.had_a_fair_chance_since(now), name, || {
        format!("{} has lost the lock although its renewals had a fair chance: {loss}", process.label())
    });
    // A holder that learns of its loss in time may keep working during the grace, so it still counts as a holder.
    if matches!(loss, Loss::Expired | Loss::Evicted)
        && !process.machine.clock.was_paused_within(world.plan.lease())
    {
        let grace = guard.grace().mul_f64(0.9);
        hold.stop_until(now + grace);
        process.sleep(grace).await;
    }
}

/// Sends a fenced write with the guard's token. The write may arrive long after another holder has taken over.
fn write_to_register(process: &Process, guard: &Guard, grant: u64) {
    let (world, name, token) = (process.world.clone(), guard.name().clone(), guard.fencing_token().value());
    tokio::spawn(async move {
        sleep(up_to(world.plan.hold * 3)).await;
        world.holds.write(&world, &name, token, grant);
    });
}

/// Checks that the lock's record is not older than the last one that was confirmed, and replaces it.
pub(super) async fn update_record(process: &Process, guard: &Guard) {
    let (world, name, token) = (&process.world, guard.name(), guard.fencing_token().value());
    let confirmed = world.holds.record(name);
    if let Ok(record) = process.lock(name).read_record().await {
        let found = record.map_or(0, |record| record.version.token);
        world.check(found >= confirmed, name, || {
            format!("the record of token {confirmed} is undone by {found}")
        });
    }
    if guard.write_record(token.to_string()).await.is_ok() {
        world.holds.record_written(name, token);
    }
}

/// Ends a guard in a random way: by releasing it, by dropping it, or by cancelling its release.
pub(super) async fn end(process: &Process, guard: Guard) {
    match fastrand::u8(..4) {
        0 => drop(guard),
        1 => tokio::select! {
            _ = guard.release() => {}
            () = process.sleep(up_to(process.world.plan.request_timeout() / 100)) => {}
        },
        _ => drop(guard.release().await),
    }
}
