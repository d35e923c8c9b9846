//! Tests how the results of `cargo xtask bench` are merged, and the tables that combine several parts.

use lock_bench::{
    report::{manual, write_manual},
    results::{Figures, Kind, Measurement, Outcome, Results, Workload},
    suite::{CommandTime, LinkTimes, Setting, SuiteResults},
};

use crate::sample::{self, handover, throughput, uncontended};

/// Returns results of one server. Each figure is the same in all rounds.
fn of(backend: &str, rows: &[(Workload, Kind, &str, f64)]) -> Results {
    let mut results = sample::one_backend();
    results.servers[0].backend = backend.into();
    let measurement = |&(workload, kind, name, figure): &(Workload, Kind, &str, f64)| {
        let mut figures = match workload {
            Workload::Uncontended => uncontended(figure),
            Workload::Throughput => throughput(figure, 1.0),
            _ => handover(figure, 1.0, 0),
        };
        if let Figures::Uncontended { rounds, .. }
        | Figures::Throughput { rounds, .. }
        | Figures::Handover { rounds, .. } = &mut figures
        {
            rounds.fill(figure);
        }
        if let Figures::Handover { overlaps, .. } = &mut figures {
            *overlaps = (name == "unsafe").into();
        }
        Measurement {
            server: 0,
            workload,
            contender: sample::contender(kind, name),
            outcome: Outcome::Measured(figures),
        }
    };
    results.measurements = rows.iter().map(measurement).collect();
    results
}

fn pairs(backend: &str, ours: f64, cheapest: f64) -> Results {
    let workload = Workload::Throughput;
    of(backend, &[(workload, Kind::Ours, "polylock", ours), (workload, Kind::Cheapest, "cheapest", cheapest)])
}

fn assert_shows(results: &SuiteResults, texts: &[&str]) {
    let page = &manual(results)[0].1;
    for text in texts {
        assert!(page.contains(text), "{text}\n{page}");
    }
}

#[test]
fn each_lock_is_compared_with_polylock_on_the_same_server_and_in_the_same_setting() {
    let redis = [
        (Workload::Throughput, Kind::Ours, "polylock", 300.0),
        (Workload::Throughput, Kind::Cheapest, "cheapest", 900.0),
        (Workload::Throughput, Kind::Peer, "fast", 400.0),
        (Workload::Throughput, Kind::Peer, "slow", 100.0),
        (Workload::Uncontended, Kind::Ours, "polylock", 150.0),
        (Workload::Uncontended, Kind::Cheapest, "cheapest", 100.0),
        (Workload::Uncontended, Kind::Peer, "fast", 50.0),
        (Workload::HandoverBetween, Kind::Ours, "polylock", 120.0),
        (Workload::HandoverBetween, Kind::Peer, "slow", 100.0),
        (Workload::HandoverBetween, Kind::Peer, "unsafe", 900.0),
    ];
    let postgres = [
        (Workload::HandoverBetween, Kind::Ours, "polylock", 100.0),
        (Workload::HandoverBetween, Kind::Cheapest, "cheapest", 900.0),
        (Workload::HandoverBetween, Kind::Peer, "row", 50.0),
    ];
    let mut results = SuiteResults::from(of("redis", &redis));
    results.merge(Setting::Local, of("postgres", &postgres));
    results.merge(Setting::Link, pairs("postgres", 200.0, 100.0));
    results.merge(Setting::Disk, pairs("mariadb", 25.0, 100.0));
    assert_shows(
        &results,
        &[
            "| redis | polylock | 150 (150-150) |",
            "| 300 (300-300) | 120 (120-120) |",
            "| 400 (0.75×) |",
            "| 100 (1.50×) |",
            "| 100 (3.00×) | 100 (1.20×) |",
            "| 900 (had two holders) |",
            "| 900 (0.11×) |",
            "(advisory lock) |  | 100 (2.00×) |",
            "(GET\\_LOCK) |  | 100 (0.25×) |",
        ],
    );
}

#[test]
fn a_merge_replaces_only_the_workloads_of_its_server() {
    let mut results = SuiteResults::from(pairs("etcd", 111.0, 222.0));
    results.merge(Setting::Local, pairs("redis", 333.0, 444.0));
    results.merge(Setting::Local, of("redis", &[(Workload::Uncontended, Kind::Ours, "polylock", 555.0)]));
    results.merge(Setting::Local, of("redis", &[(Workload::Throughput, Kind::Ours, "polylock", 666.0)]));
    assert_eq!((results.local.servers.len(), results.local.measurements.len()), (2, 4));
    assert_shows(&results, &["| etcd | polylock |  |  | 111 (", "| redis | polylock | 555 (", "| 666 ("]);
}

#[test]
fn the_page_has_the_link_the_disk_the_command_and_the_requests() {
    let mut results = SuiteResults::from(pairs("s3", 111.0, 222.0));
    results.link_times.insert("etcd".into(), LinkTimes { round_trip_ms: 1.07, cpu_us_per_reply: 12.0 });
    results.sync_ms.insert("etcd".into(), 0.25);
    let time = CommandTime { program: "etcdctl lock".into(), local_ms: 20.0, link_ms: Some(30.0) };
    results.commands.insert("etcd".into(), vec![time]);
    results.requests.insert("s3".into(), [("polylock".into(), 3.0)].into());
    assert_shows(
        &serde_json::from_str(&serde_json::to_string(&results).unwrap()).unwrap(),
        &[
            "1.07 ms",
            "12.0 µs",
            "0.250 ms",
            "| etcd | etcdctl lock | 20.0 | 30.0 |",
            "| s3 | polylock |  |  | 111 (111-111) |  | 3.00 |",
        ],
    );
}

#[test]
fn the_suite_and_the_command_read_the_files_of_each_other() {
    let plain = serde_json::to_value(sample::results()).unwrap();
    let suite: SuiteResults = serde_json::from_str(&plain.to_string()).unwrap();
    let again: Results = serde_json::from_str(&serde_json::to_string(&suite).unwrap()).unwrap();
    assert_eq!(serde_json::to_value(again).unwrap(), plain);
}

#[test]
fn a_ratio_is_the_quotient_of_the_rates_beside_it() {
    let mut results = pairs("postgres", 600.0, 300.0);
    // The median of the rounds' ratios would be 3.
    let rounds = vec![200.0, 200.0, 200.0, 300.0, 600.0];
    results.measurements[1].outcome =
        Outcome::Measured(Figures::Throughput { pairs_per_second: 300.0, cpu_us_per_pair: 1.0, rounds });
    assert_shows(&results.into(), &["| 600 (600-600) |", "| 300 (2.00×) |"]);
}

#[test]
fn a_ratio_lies_within_its_range() {
    let mut results = pairs("redis", 600.0, 300.0);
    let rounds = vec![400.0; 5];
    results.measurements[1].outcome =
        Outcome::Measured(Figures::Throughput { pairs_per_second: 300.0, cpu_us_per_pair: 1.0, rounds });
    let report = lock_bench::report::table(&results);
    assert!(report.contains("2.00x (1.50-2.00)"), "{report}");
}

#[test]
fn no_page_is_written_until_every_failure_has_been_measured_again() {
    let folder = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(folder.path()).unwrap().count();
    let assert_refused = |results: &SuiteResults, cause: &str| {
        let error = write_manual(results, folder.path()).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(files(), 0);
    };
    let good = || pairs("etcd", 1.0, 2.0);
    let mut results = SuiteResults::from(good());
    for setting in [Setting::Local, Setting::Link, Setting::Disk] {
        let mut failed = good();
        failed.measurements[1].outcome = Outcome::Failed("no reply".into());
        results.merge(setting, failed);
        assert_refused(&results, "no reply");
        results.merge(setting, good());
    }
    results.failures.insert("etcd, disk".into(), "no space".into());
    assert_refused(&results, "etcd, disk: no space");
    results.failures.clear();
    write_manual(&results, folder.path()).unwrap();
    assert_eq!(files(), 3);
}
