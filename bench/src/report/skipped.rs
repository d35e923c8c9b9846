//! Explains why a server or a contender is missing from a report.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    conclusion::list,
    row::server,
    table::{Table, words},
};
use crate::results::{Kind, Measurement, Outcome, Results, Workload};

/// Says why polylock did not run this workload on some servers.
pub(super) fn servers(results: &Results, workload: Workload) -> Option<Table> {
    reasons(results, |it| it.workload == workload && it.contender.kind == Kind::Ours)
}

/// Says why other contenders did not run any workload on a server, for example because a library is not installed.
pub(super) fn contenders(results: &Results) -> Option<Table> {
    let ran = results.measurements.iter().filter(|it| !matches!(it.outcome, Outcome::Absent(_)));
    let ran: BTreeSet<_> = ran.map(|it| (it.server, &it.contender)).collect();
    reasons(results, |it| it.contender.kind != Kind::Ours && !ran.contains(&(it.server, &it.contender)))
}

/// Returns a table with one line for each contender and reason, or `None` if no relevant measurement was skipped.
fn reasons(results: &Results, is_relevant: impl Fn(&Measurement) -> bool) -> Option<Table> {
    let mut reasons: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for measurement in results.measurements.iter().filter(|it| is_relevant(it)) {
        if let Outcome::Absent(why) = &measurement.outcome {
            reasons.entry((&measurement.contender.name, why)).or_default().insert(measurement.server);
        }
    }
    let line = |((name, why), indices): (_, BTreeSet<_>)| {
        let servers: Vec<_> = indices.into_iter().map(|index| server(results, index)).collect();
        let servers: Vec<_> = servers.iter().map(String::as_str).collect();
        vec![format!("{name} on {}: {why}", list(&servers, "and"))]
    };
    let lines: Vec<_> = reasons.into_iter().map(line).collect();
    (!lines.is_empty()).then(|| Table { columns: vec![words("skipped")], lines })
}
