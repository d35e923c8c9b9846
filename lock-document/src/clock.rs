use lock_core::backend::{Clock, Moment, Sleep};

/// The system's time, with the timers of the runtime that sends the request.
#[derive(Debug)]
pub(crate) struct CallersClock;

impl Clock for CallersClock {
    fn now(&self) -> Moment {
        Moment::now()
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        Box::pin(tokio::time::sleep(deadline.saturating_since(Moment::now())))
    }
}
