//! Chooses the cases for a running server, and says why the others cannot run there.

use lock_core::{Error, Result};

use super::target::Target;
use crate::{Need, case::Case, cases, law::Law};

const NETWORK: &str = "would break connections to the server";
const LOAD: &str = "would put the server under heavy load";

/// The groups and cases that cannot run although their needs are met. The first match counts.
const LEFT_OUT: &[(&str, &str)] = &[
    // Without a proxy, these cases' faults would never reach the backend, so a pass would mean nothing.
    ("laws::honest", NETWORK),
    ("batches::", NETWORK),
    ("recovery::", NETWORK),
    ("ttl::a_lease_of_any_length_is_refused_or_kept", "would take leases that last for years"),
    ("fencing::tokens_grow_through_eviction_from_memcached", "would fill the server's memory"),
    ("stores::two_stores_share_no_lock", "needs a second server"),
];

/// These laws, groups and cases are about polylock's client rather than the server, so a report does not list them.
const LAWS_OF_THE_CLIENT: &[Law] = &[Law::Guards, Law::Recovery, Law::Declared];
const CASES_OF_THE_CLIENT: &[&str] =
    &["cancellation::", "choices::", "waiting::a_waiting_client_asks_three_times_in_a_ttl"];

pub(super) struct Selected {
    pub(super) name: String,
    pub(super) law: Law,
    pub(super) case: Case,
    /// Why the case cannot run.
    pub(super) obstacle: Option<String>,
}

/// Returns the cases that concern this backend and whose names contain `filter`.
pub(super) fn select(target: &Target, filter: &str) -> Result<Vec<Selected>> {
    let is_for_others = |need: &Need| match need {
        Need::Absent(_) | Need::Backend(_) => !need.met_by(target),
        Need::Commands => target.shared.driver().name != "redis",
        _ => false,
    };
    let mut selected = Vec::new();
    for (group, case) in cases::all().filter(|(group, _)| target.has_store || *group != "store_rules") {
        let (name, law) = (format!("{group}::{}", case.name), cases::law_of(group, &case));
        let is_about_client = LAWS_OF_THE_CLIENT.contains(&law)
            || CASES_OF_THE_CLIENT.iter().any(|start| name.starts_with(start));
        if name.contains(filter) && !is_about_client && !case.needs.iter().any(is_for_others) {
            let left_out = LEFT_OUT.iter().find(|(start, _)| name.starts_with(start)).map(|(_, why)| *why);
            let unmet = case.needs.iter().find_map(|need| obstacle(*need, target));
            selected.push(Selected { name, law, case, obstacle: unmet.or_else(|| left_out.map(Into::into)) });
        }
    }
    if selected.is_empty() {
        return Err(Error::invalid_input(format!("no case for this backend has {filter:?} in its name")));
    }
    Ok(selected)
}

fn obstacle(need: Need, target: &Target) -> Option<String> {
    let why = match need {
        Need::Processes => "would start and kill client processes",
        Need::OwnProcess | Need::FullTier => LOAD,
        _ if need.met_by(target) => return None,
        Need::Promised(promise) => {
            return Some(format!("needs a guarantee that is missing here ({promise})"));
        }
        Need::Wire | Need::KillClients => NETWORK,
        Need::ServerProcess => "would stop or restart the server",
        Need::DeleteRecord | Need::LoseData => "would delete data behind the backend's back",
        Need::StepClock => "would change the server's clock",
        _ => "needs an administrator's access to the server",
    };
    Some(why.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_is_left_out_exists() {
        for start in LEFT_OUT.iter().map(|(start, _)| start).chain(CASES_OF_THE_CLIENT) {
            assert!(
                cases::all().any(|(group, case)| format!("{group}::{}", case.name).starts_with(start)),
                "{start}"
            );
        }
    }
}
