//! Sleeps on the timers of Tokio, which may stand still while the machine is suspended.

use std::time::Duration;

use tokio::{runtime::Handle, time::sleep};

use crate::{
    Result,
    backend::{Moment, Sleep},
};

/// Creates timers on the runtime that created the clock, because the caller's runtime may have timers disabled.
#[derive(Debug)]
pub(super) struct Sleeper(Option<Handle>);

impl Sleeper {
    pub(super) fn new() -> Result<Self> {
        Ok(Self(Handle::try_current().ok()))
    }

    pub(super) fn sleep_until(&self, deadline: Moment) -> Sleep {
        let runtime = self.0.clone();
        Box::pin(async move {
            while Moment::now() < deadline {
                let timer = {
                    let _inside = runtime.as_ref().map(Handle::enter);
                    sleep(deadline.saturating_since(Moment::now()).min(Duration::from_secs(1)))
                };
                timer.await;
            }
        })
    }
}
