//! The variables that tell COMMAND about its lock.

use polylock::{Guard, recipes::Slot};

use super::{
    ancestors,
    plan::{Plan, Trigger},
};
use crate::{
    connect::{location, server::Server},
    output::time::timestamp,
};

const NAME: &str = "POLYLOCK_NAME";
const TOKEN: &str = "POLYLOCK_FENCING_TOKEN";
const SLOT: &str = "POLYLOCK_SLOT";
const CHOICE: &str = "POLYLOCK_CHOICE";

pub(super) type Variables = Vec<(&'static str, String)>;

/// Returns the variables of a command that runs under this guard.
pub(super) fn of_holder(plan: &Plan, server: &Server, guard: &Guard, slot: Option<&Slot>) -> Variables {
    let mut variables = of_run(plan, guard, slot);
    variables.push(ancestors::variable(server, guard));
    variables
}

/// Returns the variables of a command that belongs to the run with this guard, even if the lock is no longer held.
pub(super) fn of_run(plan: &Plan, guard: &Guard, slot: Option<&Slot>) -> Variables {
    let variables = [
        (NAME, Some(guard.name().as_str().to_owned())),
        (TOKEN, Some(guard.fencing_token().to_string())),
        (CHOICE, plan.target.chosen(&plan.name, guard.name()).cloned()),
        (SLOT, self::slot(plan, slot)),
        (location::URL, location::withheld().map(String::from)),
    ];
    variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns the key or the scheduled time of a run.
pub(super) fn slot(plan: &Plan, slot: Option<&Slot>) -> Option<String> {
    match &plan.trigger {
        Trigger::OnceForKey { key, .. } => Some(key.clone()),
        _ => slot.and_then(Slot::start).map(timestamp),
    }
}
