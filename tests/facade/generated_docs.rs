//! The tables of guarantees in the documents agree with the code. `cargo xtask docs` writes them.

use std::{fmt::Write, fs, path::Path, time::Duration};

use polylock::{
    backend::{Driver, drivers},
    guarantees::{Fault, Guarantees, Promise, Scope, Takeover},
};

use crate::promises::{BY_DESIGN, BY_SETTINGS, ByDesign, driver, is_by_design};

#[test]
fn the_page_about_guarantees_agrees_with_the_code() {
    check("docs/guarantees.md", &page());
}

/// Compares a document with what it should be, or writes it when `POLYLOCK_BLESS` is set.
fn check(path: &str, wanted: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let found = fs::read_to_string(&file).unwrap_or_default();
    if std::env::var_os("POLYLOCK_BLESS").is_some() {
        fs::write(&file, wanted).expect("the document can be written");
    } else {
        assert!(found == wanted, "{path} is out of date; `cargo xtask docs` writes it:\n{wanted}");
    }
}

/// One column for each backend.
fn overview() -> String {
    let mut out = head("");
    row(&mut out, "URL", |driver, _| format!("`{}:`", driver.schemes[0]));
    row(&mut out, "who can use the locks", |_, guaranteed| scope(guaranteed).into());
    row(&mut out, "**one holder at a time, even if**", |_, _| String::new());
    fault_rows(&mut out, Promise::Exclusion);
    row(&mut out, "**waiting**", |_, _| String::new());
    row(&mut out, "in order between processes", |driver, _| tick(driver, Promise::Fifo));
    row(&mut out, "notified of a release", |driver, _| tick(driver, Promise::Push));
    row(&mut out, "after a crash the lock is free", |_, guaranteed| takeover(guaranteed));
    row(&mut out, "**more**", |_, _| String::new());
    row(&mut out, "jobs that run once, elections", |_, guaranteed| mark(guaranteed.records).into());
    row(&mut out, "notified of a new leader", |driver, _| tick(driver, Promise::RecordPush));
    row(&mut out, "show and evict the holder", |_, guaranteed| mark(guaranteed.inspection).into());
    row(&mut out, "readers and writers, semaphores", |_, guaranteed| mark(guaranteed.shares).into());
    out + FOOTNOTE
}

const FOOTNOTE: &str = "
✗ not guaranteed, – cannot happen. ¹ Depends on the server's settings, or for `file:` on whether the directory is on a
disk. `polylock guarantees URL` reads them and shows what yours guarantees. ² No test causes this fault: the guarantee
[follows from the design](#guarantees-that-follow-from-the-design).
";

fn fault_rows(out: &mut String, promise: fn(Fault) -> Promise) {
    for fault in Fault::ALL {
        row(out, what_happens(*fault), |driver, guaranteed| {
            if guaranteed.scope.can_suffer(*fault) { tick(driver, promise(*fault)) } else { "–".into() }
        });
    }
}

/// The mark of a promise, with its footnotes.
fn tick(driver: &Driver, promise: Promise) -> String {
    let is_given = (driver.guarantees)().meets(promise);
    if !is_given && !BY_SETTINGS.contains(&(driver.name, promise)) {
        return mark(false).into();
    }
    let footnotes = [(!is_given).then_some("¹"), is_by_design(driver, promise).then_some("²")];
    mark(true).to_owned() + &footnotes.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn mark(guaranteed: bool) -> &'static str {
    if guaranteed { "✓" } else { "✗" }
}

fn what_happens(fault: Fault) -> &'static str {
    match fault {
        Fault::HolderCrash => "the holder crashes",
        Fault::HolderPause => "the holder is paused",
        Fault::Partition => "the network fails",
        Fault::ServerRestart => "the server restarts",
        Fault::Failover => "another server takes over",
        Fault::ServerClockStep => "the server's clock jumps",
        Fault::Eviction => "the server's memory is full",
        Fault::DataLoss => "the server's data is lost",
        _ => unreachable!("a fault without a text"),
    }
}

fn page() -> String {
    let mut out = String::from(PREFACE);
    out += &overview();
    out += TOKENS;
    out += &head("");
    fault_rows(&mut out, Promise::Fencing);
    out += DESIGN;
    for ByDesign { backend, fault, reason } in BY_DESIGN {
        let backend = (driver(backend).guarantees)().backend;
        out += &format!("| {backend} | {} | {reason} |\n", what_happens(*fault));
    }
    out + REMARKS
}

fn head(corner: &str) -> String {
    let mut out = String::new();
    row(&mut out, corner, |_, guaranteed| guaranteed.backend.into());
    row(&mut out, "---", |_, _| "---".into());
    out
}

fn row(out: &mut String, title: &str, cell: impl Fn(&Driver, &Guarantees) -> String) {
    let cells: Vec<_> = drivers().iter().map(|driver| cell(driver, &(driver.guarantees)())).collect();
    writeln!(out, "| {title} | {} |", cells.join(" | ")).expect("a string takes any text");
}

fn scope(guaranteed: &Guarantees) -> &'static str {
    match guaranteed.scope {
        Scope::Process => "one process",
        Scope::Machine => "one machine",
        Scope::Network => "many machines",
        _ => unreachable!("a scope without a text"),
    }
}

fn takeover(guaranteed: &Guarantees) -> String {
    match guaranteed.takeover {
        Takeover::Immediate => "immediately".into(),
        Takeover::AfterLease if guaranteed.expiry_lag < Duration::from_millis(100) => {
            "after its lease".into()
        }
        Takeover::AfterLease => {
            format!("up to {} s after its lease", guaranteed.expiry_lag.as_secs_f64().ceil())
        }
        _ => unreachable!("a takeover without a text"),
    }
}

const PREFACE: &str = "\
<!-- Written by `cargo xtask docs` from the code. A test fails if it is out of date. -->

# Guarantees

polylock gives two separate guarantees:

- *One holder at a time* (exclusion): no two guards of the same lock are held at the same time, unless
  they share it.
- *Growing tokens* (fencing): the fencing token of a lock is larger each time the lock is acquired.

Exclusion cannot stop a process that has checked its lock, is paused, and writes when it continues. A database that
checks the fencing token can: see [fencing.md](fencing.md).

Each guarantee is listed with the faults that it survives. Unless its tick has the footnote ², a test causes the fault
on a real server and checks the guarantee. In a program, `Locks::require` checks at the start that the server guarantees
what you need.

";

const TOKENS: &str = "
## Fencing tokens grow, even if

";

const DESIGN: &str = "
## Guarantees that follow from the design

| backend | fault | why the guarantee holds, and why no test shows it |
| --- | --- | --- |
";

const REMARKS: &str = "
## The faults

- *The holder crashes*: its process is killed.
- *The holder is paused* for longer than its lease: by SIGSTOP, a long garbage collection, or suspend. When it continues, its
  guard says that the lock is lost.
- *The network fails*: the holder cannot reach the server, or gets no answers.
- *The server restarts*: its process is killed and started again with its data. This does not include a loss of power.
- *Another server takes over*, possibly without the last writes.
- *The server's clock jumps* forwards or back.
- *The server's memory is full*, and it evicts keys.
- *The server's data is lost*: it is flushed, or the server starts empty.

`memory:` is for tests. It ends with its process, so there is no fault that it could survive.

Two assumptions are behind all of this. The clocks of client and server run at the same speed, except for the option
`drift` (1 % by default). And nobody changes the lock's keys or files in another way: whoever may write them can break a
lock.
";
