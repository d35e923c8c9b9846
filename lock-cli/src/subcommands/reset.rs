//! `polylock reset`: forgets that a job was done.

use lock_core::__private::release_or_warn;

use crate::{
    args,
    connect::connection::with_locks,
    output::{
        exit::{self, Failure},
        time::timestamp,
    },
    subcommands::manage,
};

pub(crate) fn reset(what: &args::Reset) -> Result<u8, Failure> {
    let name = &what.name;
    let (key, forgotten) = with_locks(what.server.source(), async |locks| {
        let lock = locks.lock(name)?;
        let guard = manage::between_runs(&lock, what.wait).await?;
        let reset = async {
            if what.once.is_none()
                && let Some(forgotten) = guard.reset_slots().await?
            {
                return Ok((None, Some(forgotten)));
            }
            let key = match &what.once {
                Some(key) => Some(key.clone()),
                None => lock.history().await?.runs.into_iter().next().and_then(|run| run.key),
            };
            let forgotten = match &key {
                Some(key) => guard.reset_key(key).await?,
                None => None,
            };
            Ok((key, forgotten))
        };
        let result = reset.await;
        release_or_warn(guard).await;
        result
    })?;
    let key = key.map(|key| format!("the key {key:?}"));
    let Some(forgotten) = forgotten else {
        exit::complain(&format!("{name:?} has no record of {}", key.as_deref().unwrap_or("a slot")));
        return Ok(exit::NO);
    };
    let slot = forgotten.slot.map(|start| format!("the slot of {}", timestamp(start)));
    let state = match forgotten.completion {
        Some(completion) => format!("done by {completion}"),
        None => format!("not done, with its attempts ({})", forgotten.attempts),
    };
    manage::say(name, &format!("forgot {}, {state}", key.or(slot).unwrap_or_default()))
}
