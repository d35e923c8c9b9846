//! `polylock pause` and `polylock resume`.

use std::env;

use polylock::{Options, recipes::History};

use super::manage::{no, say};
use crate::{
    args,
    connect::connection::{with_locks, with_options},
    output::exit::{self, Failure},
};

pub(crate) fn pause(what: &args::Pause) -> Result<u8, Failure> {
    let labelled = |options: Options| match what.label.clone().or_else(|| with_user(&options)) {
        Some(label) => options.with_label(label),
        None => options,
    };
    let paused = with_options(what.server.source(), labelled, async |locks| {
        let lock = locks.lock(&what.name)?;
        let history = lock.history().await?;
        // Refuse an unknown job. After a mistyped name, the operator would believe that the real job is paused.
        if history == History::default() {
            return Ok(None);
        }
        if history.ignores_pauses {
            exit::complain(&format!(
                "the last machine that ran {0:?} ignores pauses: let its user read the lock {0}.polylock-pause",
                what.name
            ));
        }
        Ok(Some((lock.pause(what.duration).await?, !lock.status().await?.holders.is_empty())))
    })?;
    let Some((pause, is_running)) = paused else {
        return Ok(no(&what.name, "is not a job that has run; `polylock jobs` lists those"));
    };
    say(
        &what.name,
        &format!("{pause}{}", if is_running { "; the run that is in progress continues" } else { "" }),
    )
}

pub(crate) fn resume(what: &args::Resume) -> Result<u8, Failure> {
    match with_locks(what.server.source(), async |locks| Ok(locks.lock(&what.name)?.resume().await?))? {
        Some(pause) => say(&what.name, &format!("resumed; it was {pause}")),
        None => Ok(no(&what.name, "is not paused")),
    }
}

/// Returns the label `USER@host:pid`. It includes the user, because the process will be gone when somebody asks who
/// paused the job.
fn with_user(options: &Options) -> Option<String> {
    let user = ["SUDO_USER", "USER"].into_iter().find_map(|variable| env::var(variable).ok())?;
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let label = format!("{user}@{host}:{}", std::process::id());
    let is_valid = label.len() <= 64 && label.bytes().all(|byte| byte.is_ascii_graphic());
    (options.label.is_none() && is_valid).then_some(label)
}
