//! Builds the tables of ratios in `docs/benchmarks.md`, which compare polylock with its fastest rival on each server
//! and in each setting.

use super::{
    number::number,
    page::{Table, numbers, words},
    ratio::{Spread, main_figure},
};
use crate::{
    results::{Figures, Kind, Measurement, Outcome, Results, Workload},
    suite::SuiteResults,
};

const SERVERS: [&str; 5] = ["redis", "etcd", "zookeeper", "mariadb", "postgres"];

/// Returns the name of the cheapest lock on a server where that lock is built in.
pub(super) fn own_lock(backend: &str) -> Option<&'static str> {
    match backend {
        "mariadb" | "mysql" => Some("GET_LOCK"),
        "postgres" => Some("advisory lock"),
        _ => None,
    }
}

/// Returns a line for each server and setting in which both polylock and a rival were measured.
pub(super) fn table(all: &SuiteResults, workload: Workload) -> Table {
    let mut lines = Vec::new();
    for backend in SERVERS {
        for (setting, results) in all.settings() {
            if let Some(cells) = cells(results, backend, workload) {
                lines.push([vec![backend.to_owned(), setting.to_owned()], cells].concat());
            }
        }
    }
    let columns = vec![
        words("server"),
        words("setting"),
        numbers("polylock"),
        words("compared with"),
        numbers("other lock"),
        numbers("ratio"),
    ];
    Table { columns, lines }
}

fn cells(results: &Results, backend: &str, workload: Workload) -> Option<Vec<String>> {
    let server = results.servers.iter().position(|server| server.backend == backend)?;
    let of_kind = |kind| {
        let all = results.measurements.iter();
        all.filter(move |it| it.server == server && it.workload == workload && it.contender.kind == kind)
    };
    let kind = match workload {
        Workload::Uncontended => Kind::Cheapest,
        Workload::Throughput if own_lock(backend).is_some() => Kind::Cheapest,
        _ => Kind::Peer,
    };
    let rivals = of_kind(kind).filter_map(|it| Some((speed(it)?, it)));
    let (_, rival) = rivals.max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    let ours = of_kind(Kind::Ours).next()?;
    let Spread { overall, least, most } = Spread::of_ratio(ours, rival)?;
    let name = own_lock(backend).filter(|_| kind == Kind::Cheapest).unwrap_or(&rival.contender.name);
    Some(vec![
        figure(ours)?,
        name.split(" (").next().unwrap_or(name).to_owned(),
        figure(rival)?,
        format!("{overall:.2} ({least:.2}-{most:.2})"),
    ])
}

fn figure(measurement: &Measurement) -> Option<String> {
    let (overall, rounds) = main_figure(measurement)?;
    let Spread { least, most, .. } = Spread::new(overall, rounds)?;
    Some(format!("{} ({}-{})", number(overall), number(least), number(most)))
}

/// Returns a figure that is larger for a faster lock, or `None` if the lock was not measured or had two holders.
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
