//! The tables of ratios on the page: polylock beside its strongest rival, on each server and in each setting.

use super::{
    number::median,
    page::{Table, numbers, words},
    ratio::ratios,
};
use crate::{
    results::{Figures, Kind, Measurement, Outcome, Results, Workload},
    suite::SuiteResults,
};

/// Each backend, and the lock of the server itself if the cheapest lock is one. That is the only peer there.
const SERVERS: [(&str, Option<&str>); 5] = [
    ("redis", None),
    ("etcd", None),
    ("zookeeper", None),
    ("mariadb", Some("GET_LOCK")),
    ("postgres", Some("advisory lock")),
];

/// The ratios of rates, where more is better.
pub(super) fn rates(all: &SuiteResults) -> Table {
    let rows = [
        (Workload::Throughput, "pairs of 64 tasks, to the fastest peer"),
        (Workload::HandoverBetween, "hand-overs, to the best peer with a lease"),
    ];
    table(all, &rows)
}

/// The ratios of times, where less is better.
pub(super) fn times(all: &SuiteResults) -> Table {
    table(all, &[(Workload::Uncontended, "a pair of one task, to the cheapest lock")])
}

fn table(all: &SuiteResults, rows: &[(Workload, &str)]) -> Table {
    let mut lines = Vec::new();
    for (workload, figure) in rows {
        for (row, (title, results)) in all.settings().enumerate() {
            let head = [if row == 0 { figure } else { "" }, title].map(str::to_owned);
            let cells = SERVERS.map(|server| cell(results, server, *workload).unwrap_or_default());
            lines.push([&head[..], &cells].concat());
        }
    }
    let columns = ["ratio", "setting"].map(words).into_iter().chain(SERVERS.map(|(name, _)| numbers(name)));
    Table { columns: columns.collect(), lines }
}

fn cell(results: &Results, (backend, own_lock): (&str, Option<&str>), workload: Workload) -> Option<String> {
    let server = results.servers.iter().position(|server| server.backend == backend)?;
    let of_kind = |kind| {
        let all = results.measurements.iter();
        all.filter(move |it| it.server == server && it.workload == workload && it.contender.kind == kind)
    };
    let kind = match workload {
        Workload::Uncontended => Kind::Cheapest,
        Workload::Throughput if own_lock.is_some() => Kind::Cheapest,
        _ => Kind::Peer,
    };
    let rivals = of_kind(kind).filter_map(|it| Some((speed(it)?, it)));
    let (_, rival) = rivals.max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    let ratio = median(ratios(of_kind(Kind::Ours).next()?, rival)?)?;
    if workload == Workload::Uncontended {
        return Some(format!("{ratio:.2}"));
    }
    let name = own_lock.filter(|_| kind == Kind::Cheapest).unwrap_or(&rival.contender.name);
    Some(format!("{ratio:.2} ({})", name.split(" (").next().unwrap_or(name)))
}

/// Returns `None` for a lock that was not measured, or that had two holders.
fn speed(measurement: &Measurement) -> Option<f64> {
    match &measurement.outcome {
        Outcome::Measured(Figures::Uncontended { pair, .. }) => Some(pair.p50.recip()),
        Outcome::Measured(Figures::Throughput { pairs_per_second, .. }) => Some(*pairs_per_second),
        Outcome::Measured(Figures::Handover { handovers_per_second, overlaps: 0, .. }) => {
            Some(*handovers_per_second)
        }
        _ => None,
    }
}
