//! The page `docs/benchmarks.md`: a few figures of each contender. Its text is in `manual.md.in`.

use super::{
    cell::Cell,
    chart::{Group, chart},
    escape, markdown,
    number::{count, median, number},
    page::Section,
    ratio::main_figure,
    row::{Row, server},
    spread::Spread,
    table::{Table, numbers, words},
};
use crate::{
    results::{Figures, Kind, Measurement, Outcome, Results, Server, Settings, Since, Workload},
    suite::{LinkTimes, NameRates, SuiteResults},
};

const LATENCY: &str = "benchmarks-latency.svg";
const HANDOVER: &str = "benchmarks-handover.svg";

/// The heading of a column, and the workload, figure and unit of its cells.
type Source = (&'static str, Workload, &'static str, &'static str);

const SPEED: [Source; 8] = [
    ("lock and unlock, median µs", Workload::Uncontended, "pair", "p50 µs"),
    ("p99 µs", Workload::Uncontended, "pair", "p99 µs"),
    ("locks a second", Workload::Throughput, "pairs", "1/s"),
    ("busy lock, acquisitions a second", Workload::HandoverBetween, "acquired", "1/s"),
    ("longest wait, ms", Workload::HandoverBetween, "longest", "wait ms"),
    ("single tasks, acquisitions a second", Workload::HandoverSingle, "acquired", "1/s"),
    ("fairness, %", Workload::HandoverBetween, "shares", "%"),
    ("waiting, commands a second", Workload::Waiting, "commands", "1/s"),
];

const HOLDING: [Source; 4] = [
    ("client CPU, %", Workload::HoldingMany, "client CPU", "%"),
    ("server CPU, %", Workload::HoldingMany, "server CPU", "%"),
    ("client memory, bytes a lock", Workload::HoldingMany, "memory", "bytes/lock"),
    ("locks lost", Workload::HoldingMany, "lost", ""),
];

/// The figures that are also measured with added network latency, and with the server's data on disk.
const COMPARED: [Source; 5] = [SPEED[0], SPEED[2], SPEED[3], SPEED[4], SPEED[5]];

/// The figures that are measured only with added network latency.
const HABITS: [Source; 3] = [
    ("busy lock with tokens, acquisitions a second", Workload::HandoverFenced, "acquired", "1/s"),
    ("pausing workers, acquisitions a second", Workload::HandoverPausing, "acquired", "1/s"),
    ("readers, locks a second", Workload::Readers, "pairs", "1/s"),
];

/// The main figure of each workload, which is followed by its range or its ratio.
const MAIN: [Source; 7] = [SPEED[0], SPEED[2], SPEED[3], SPEED[5], HABITS[0], HABITS[1], HABITS[2]];

/// One lock on one server, with a row for each workload in which it was measured.
struct Contender {
    server: usize,
    kind: Kind,
    name: String,
    rows: Vec<(Measurement, Row)>,
}

pub(super) fn files(all: &SuiteResults) -> Vec<(&'static str, String)> {
    let results = &all.local;
    // Document stores are so much slower that they get a separate table and are left out of the charts.
    let is_store = |it: &Contender| crate::backends::is_store(&server(results, it.server));
    let (stores, contenders): (Vec<_>, Vec<_>) = contenders(results).into_iter().partition(is_store);
    let compared = |results: &Option<Results>, sources| {
        results.as_ref().map(|results| speed(results, &self::contenders(results), sources))
    };
    let link = |figure: fn(&LinkTimes) -> f64| number(median(all.link_times.values().map(figure).collect()));
    let parts = [
        ("{latency_file}", LATENCY.into()),
        ("{handover_file}", HANDOVER.into()),
        ("{round_trip}", link(|times| times.round_trip_ms)),
        ("{relay_cpu}", link(|times| times.cpu_us_per_reply)),
        ("{sync}", number(median(all.sync_ms.values().copied().collect()))),
        ("{speed}", shown(without_empty_lines(speed(results, &contenders, &SPEED), 2))),
        ("{link}", shown(compared(&all.link, &COMPARED))),
        ("{work}", shown(compared(&all.work, &COMPARED[2..4]))),
        ("{habits}", shown(compared(&all.link, &HABITS).map(|table| without_empty_lines(table, 2)))),
        ("{disk}", shown(compared(&all.disk, &COMPARED[..4]))),
        ("{commands}", shown(commands(all)) + &all.replica_mb.map(replica).unwrap_or_default()),
        ("{stores}", shown(self::stores(all, &stores))),
        ("{holding}", shown(without_empty_lines(holding(results, &contenders), 1))),
        ("{new_names}", shown(new_names(all))),
        ("{fleets}", shown(fleets(all))),
        ("{method}", method(results)),
        ("{servers}", shown(servers(all))),
    ];
    let page = parts
        .iter()
        .fold(include_str!("manual.md.in").to_owned(), |page, (key, text)| page.replace(key, text));
    let latency = groups(results, &contenders, SPEED[0], |kind| kind == Kind::Cheapest);
    let handover = groups(results, &contenders, SPEED[3], |kind| kind != Kind::Ours);
    vec![
        ("benchmarks.md", page),
        (
            LATENCY,
            chart("Lock and unlock, µs (less is better)", "the cheapest lock: no token, no queue", &latency),
        ),
        (
            HANDOVER,
            chart(
                "Acquisitions of a busy lock a second (more is better)",
                "the fastest other lock",
                &handover,
            ),
        ),
    ]
}

/// Returns the tables that appear on the page but not in the ordinary report of a single setting.
pub(super) fn summary(all: &SuiteResults) -> Vec<Section> {
    let mut stores = contenders(&all.local);
    stores.retain(|it| all.requests.contains_key(&server(&all.local, it.server)));
    let tables = [
        ("Stores", self::stores(all, &stores)),
        ("New names", new_names(all)),
        ("The command", commands(all)),
        ("Many clients", fleets(all)),
    ];
    let section = |(title, table)| Section::of_table(title, table);
    tables.into_iter().filter(|(_, table)| !table.lines.is_empty()).map(section).collect()
}

fn shown(table: impl Into<Option<Table>>) -> String {
    let table = table.into().filter(|table| !table.lines.is_empty());
    table.map_or_else(|| "This was not measured.\n".to_owned(), |table| markdown::table(&table))
}

/// Removes the lines of servers that have run only other workloads. The first `labels` columns contain no figures.
fn without_empty_lines(mut table: Table, labels: usize) -> Table {
    table.lines.retain(|line| line[labels..].iter().any(|cell| !cell.is_empty()));
    table
}

/// Returns the contenders that have any figure, by server and with polylock first. *raw* is left out, because it is no
/// lock that users could choose.
fn contenders(results: &Results) -> Vec<Contender> {
    let is_shown =
        |it: &&Measurement| it.contender.kind != Kind::Raw && matches!(it.outcome, Outcome::Measured(_));
    let mut measured: Vec<_> = results.measurements.iter().filter(is_shown).collect();
    measured.sort_by_key(|it| (it.server, it.contender.kind, &it.contender.name));
    let chunks =
        measured.chunk_by(|one, other| one.server == other.server && one.contender == other.contender);
    let contenders = chunks.map(|own| {
        let rows: Vec<_> =
            own.iter().filter_map(|it| Some(((*it).clone(), Row::new(results, it)?))).collect();
        Contender {
            server: own[0].server,
            kind: own[0].contender.kind,
            name: rows[0].1.contender.clone(),
            rows,
        }
    });
    contenders.collect()
}

impl Contender {
    fn cell(&self, (_, workload, figure, unit): Source) -> Option<&Cell> {
        let (_, row) = self.rows.iter().find(|(own, _)| own.workload == workload)?;
        row.cell(figure, unit)
    }

    fn texts(&self, sources: &[Source]) -> Vec<String> {
        let text =
            |source: &Source| self.cell(*source).map(|cell| cell.text.replace('–', "")).unwrap_or_default();
        sources.iter().map(text).collect()
    }

    fn measurement(&self, workload: Workload) -> Option<&Measurement> {
        self.rows.iter().map(|(measurement, _)| measurement).find(|it| it.workload == workload)
    }

    /// Returns the range of polylock's rounds, or for another lock, polylock's figure divided by that lock's.
    fn range_or_ratio(&self, workload: Workload, all: &[Self]) -> Option<String> {
        let own = self.measurement(workload)?;
        if self.kind == Kind::Ours {
            let (overall, rounds) = main_figure(own)?;
            let Spread { least, most, .. } = Spread::new(overall, rounds)?;
            return Some(format!("{}-{}", number(least), number(most)));
        }
        if matches!(own.outcome, Outcome::Measured(Figures::Handover { overlaps: 1.., .. })) {
            return Some("had two holders".into());
        }
        let ours = all.iter().find(|it| it.server == self.server && it.kind == Kind::Ours)?;
        Some(format!("{:.2}×", Spread::of_ratio(ours.measurement(workload)?, own)?.overall))
    }
}

/// Returns the name of the cheapest lock on a server where that lock is built in.
fn own_lock(backend: &str) -> Option<&'static str> {
    match backend {
        "mariadb" | "mysql" => Some("GET_LOCK"),
        "postgres" => Some("advisory lock"),
        _ => None,
    }
}

fn speed(results: &Results, contenders: &[Contender], sources: &[Source]) -> Table {
    let line = |contender: &Contender| {
        // Show the server's name only in its first row.
        let first = contenders.iter().find(|first| first.server == contender.server);
        let is_first = first.is_some_and(|first| first.name == contender.name);
        let server = server(results, contender.server);
        let name = match own_lock(&server) {
            Some(own) if contender.kind == Kind::Cheapest => format!("{} ({own})", contender.name),
            _ => contender.name.clone(),
        };
        let server = if is_first { server } else { String::new() };
        let mut texts = contender.texts(sources);
        for (text, (_, workload, ..)) in texts.iter_mut().zip(sources).filter(|(_, it)| MAIN.contains(it)) {
            text.extend(contender.range_or_ratio(*workload, contenders).map(|note| format!(" ({note})")));
        }
        [vec![server, name], texts].concat()
    };
    let columns =
        ["server", "lock"].map(words).into_iter().chain(sources.iter().map(|(head, ..)| numbers(head)));
    Table { columns: columns.collect(), lines: contenders.iter().map(line).collect() }
}

fn stores(all: &SuiteResults, stores: &[Contender]) -> Table {
    let mut table = speed(&all.local, stores, &SPEED[..4]);
    table.columns.push(numbers("requests a pair"));
    for (line, store) in table.lines.iter_mut().zip(stores) {
        let counts = all.requests.get(&server(&all.local, store.server));
        line.push(
            counts.and_then(|counts| counts.get(&store.name)).map(|count| number(*count)).unwrap_or_default(),
        );
    }
    table
}

fn replica(megabytes: f64) -> String {
    format!(
        "\nA replica of `polylock cron` that starts 1,000 jobs together on Redis peaks at {megabytes:.0} MB of memory.\n"
    )
}

fn commands(all: &SuiteResults) -> Table {
    let mut backends: Vec<_> = all.commands.iter().collect();
    backends
        .sort_by_key(|(backend, _)| all.local.servers.iter().position(|server| server.backend == **backend));
    let mut lines = Vec::new();
    for (backend, times) in backends {
        lines.extend(times.iter().enumerate().map(|(row, time)| {
            let backend = if row == 0 { backend.clone() } else { String::new() };
            vec![
                backend,
                time.program.clone(),
                number(time.local_ms),
                time.link_ms.map(number).unwrap_or_default(),
            ]
        }));
    }
    let columns = [words("server"), words("program"), numbers("median ms"), numbers("1 ms away, median ms")];
    Table { columns: columns.into(), lines }
}

fn new_names(all: &SuiteResults) -> Table {
    let cells = |rates: &NameRates| {
        let [used, new] = [&rates.used, &rates.new].map(|rounds| median(rounds.clone()).unwrap_or_default());
        [number(new), format!("{:.2}", new / used)]
    };
    let mut lines = Vec::new();
    for (backend, rates) in &all.new_names {
        lines.extend(rates.chunk_by(|one, other| one.contender == other.contender).map(|rates| {
            let lock = &rates[0].contender;
            let name = own_lock(backend).filter(|_| lock.kind == Kind::Cheapest).unwrap_or(&lock.name);
            [backend.clone(), name.into()].into_iter().chain(rates.iter().flat_map(cells)).collect()
        }));
    }
    let heads = ["one task", "ratio", "64 tasks", "ratio"];
    Table { columns: ["server", "lock"].map(words).into_iter().chain(heads.map(numbers)).collect(), lines }
}

fn fleets(all: &SuiteResults) -> Table {
    let mut lines = Vec::new();
    for (backend, fleets) in &all.fleets {
        lines.extend(fleets.iter().map(|fleet| {
            let loads = [fleet.idle, fleet.waiting, fleet.handover];
            let cells = loads.into_iter().flat_map(|load| [count(load.connections), number(load.requests)]);
            [backend.clone(), count(fleet.clients)].into_iter().chain(cells).collect()
        }));
    }
    let heads = [
        "clients",
        "idle, connections",
        "idle, requests a second",
        "waiting, connections",
        "waiting, requests a second",
        "hand-overs, connections",
        "requests a hand-over",
    ];
    Table { columns: [words("server")].into_iter().chain(heads.map(numbers)).collect(), lines }
}

fn holding(results: &Results, contenders: &[Contender]) -> Table {
    let line = |ours: &Contender| {
        let takeover = takeover(results, ours.server).unwrap_or_default();
        [vec![server(results, ours.server)], ours.texts(&HOLDING), vec![takeover]].concat()
    };
    let heads = HOLDING.map(|(head, ..)| head).into_iter().chain(["take-over, median ms"]);
    Table {
        columns: [words("server")].into_iter().chain(heads.map(numbers)).collect(),
        lines: contenders.iter().filter(|it| it.kind == Kind::Ours).map(line).collect(),
    }
}

fn takeover(results: &Results, server: usize) -> Option<String> {
    let mut ours =
        results.measurements.iter().filter(|it| it.server == server && it.contender.kind == Kind::Ours);
    ours.find_map(|it| {
        let Outcome::Measured(Figures::Crash { takeovers, allowed_since, .. }) = &it.outcome else {
            return None;
        };
        let time =
            number(median(takeovers.iter().map(|takeover| takeover.after_ms(*allowed_since)).collect()));
        Some(if *allowed_since == Since::Kill { format!("{time} after the kill") } else { time })
    })
}

/// Returns two values for each server on which polylock has this figure: polylock's value, and the largest value among
/// the contenders that `is_other` selects.
fn groups(
    results: &Results,
    contenders: &[Contender],
    source: Source,
    is_other: fn(Kind) -> bool,
) -> Vec<Group> {
    let value = |contender: &Contender| contender.cell(source)?.value;
    let group = |ours: &Contender| {
        let others = contenders.iter().filter(|other| other.server == ours.server && is_other(other.kind));
        Some((server(results, ours.server), [Some(value(ours)?), others.filter_map(value).reduce(f64::max)]))
    };
    contenders.iter().filter(|it| it.kind == Kind::Ours).filter_map(group).collect()
}

fn method(Results { machine, settings, .. }: &Results) -> String {
    let (cpu, system) = (escape::markdown(&machine.cpu), escape::markdown(&machine.system));
    let (cpus, memory) = (machine.cpus, machine.memory_bytes as f64 / f64::from(1 << 30));
    let Settings { rounds, seconds, pinned, waiting, holding, ttl, crash_ttl, .. } = settings;
    let pinned = if *pinned { "" } else { ", unless the server cannot be restricted to one core" };
    format!(
        "The clients and servers run on one machine with {cpus} cores of {cpu} and {memory:.0} GiB of memory.\n\
         Its system is {system}. Only Kubernetes uses TLS.\n\n\
         After a warm-up, polylock and each of the other implementations are measured in {rounds} rounds of {seconds} s. They\n\
         take turns within each round, so that background load affects them equally.\n\n\
         When latency is measured, the implementations take turns after every release. During that measurement, the\n\
         client and the server run on the same CPU core{pinned}.\n\n\
         Waiting is measured once for {waiting} s, and holding once for {holding} s with leases of {ttl} s.\n\
         The holder is killed {rounds} times, with leases of {crash_ttl} s."
    )
}

fn servers(all: &SuiteResults) -> Table {
    let line = |(index, it): (usize, &Server)| {
        let on_disk =
            all.disk.iter().flat_map(|disk| &disk.servers).find(|other| other.backend == it.backend);
        // The headings say where the data is.
        let settings = |it: &Server| it.durability.split("; data ").take(1).collect::<String>();
        let on_disk = on_disk.map(settings).unwrap_or_default();
        vec![server(&all.local, index), it.version.clone(), settings(it), on_disk]
    };
    let lines = all.local.servers.iter().enumerate().map(line).collect();
    Table {
        columns: ["server", "version", "settings in memory (tmpfs)", "settings on disk"].map(words).into(),
        lines,
    }
}
