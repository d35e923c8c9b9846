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

/// Returns the overview table, which has a column for each backend.
fn overview() -> String {
    let mut out = head("");
    row(&mut out, "URL", |driver, _| format!("`{}:`", driver.schemes[0]));
    row(&mut out, "who can use the locks", |_, guaranteed| scope(guaranteed).into());
    row(&mut out, "**one holder at a time, even if**", |_, _| String::new());
    fault_rows(&mut out, Promise::Exclusion);
    row(&mut out, "**waiting**", |_, _| String::new());
    row(&mut out, "processes get the lock in order", |driver, _| tick(driver, Promise::Fifo));
    row(&mut out, "waiters are notified of a release", |driver, _| tick(driver, Promise::Push));
    row(&mut out, "after a crash the lock is free", |_, guaranteed| takeover(guaranteed));
    row(&mut out, "**features**", |_, _| String::new());
    row(&mut out, "scheduled jobs and elections", |_, guaranteed| mark(guaranteed.records).into());
    row(&mut out, "observers are notified of a new leader", |driver, _| tick(driver, Promise::RecordPush));
    row(&mut out, "show and evict the holder", |_, guaranteed| mark(guaranteed.inspection).into());
    row(&mut out, "shared locks and semaphores", |_, guaranteed| mark(guaranteed.shares).into());
    out + FOOTNOTE
}

const FOOTNOTE: &str = "
- ✓ means guaranteed, ✗ means not guaranteed, and – means that the fault cannot happen on this backend.
- ¹ The guarantee depends on the server's settings. For `file:`, the directory must be on a disk.
- ² The guarantee [follows from the design](#guarantees-that-follow-from-the-design), but no test causes this fault.
  Every other ✓ is tested on the real backend.
";

fn fault_rows(out: &mut String, promise: fn(Fault) -> Promise) {
    for fault in Fault::ALL {
        row(out, what_happens(*fault), |driver, guaranteed| {
            if guaranteed.scope.can_suffer(*fault) { tick(driver, promise(*fault)) } else { "–".into() }
        });
    }
}

/// Returns the mark of a promise, with its footnotes.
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

This page shows which [faults](#the-faults) each backend survives. polylock makes two separate guarantees:

- **Exclusion:** a lock has only one holder at a time, unless you ask for a shared lock or a semaphore.
- **Fencing:** each new holder gets a larger [fencing token](concepts.md#fencing-tokens) than the previous one.

Exclusion alone cannot stop a process that checks its lock, freezes until the lock has expired, and then writes. To
reject that write, [let your database check the token](fencing.md).

Some guarantees depend on your server's settings. Run `polylock guarantees URL` to see what yours provides, and
[require the guarantees that you depend on](choosing.md#enforce-your-choice) when your program starts.

## Exclusion and features

";

const TOKENS: &str = "
## Fencing tokens

A ✓ in this table means that tokens keep growing despite the fault. A database that checks tokens can then reject the
earlier holder's late writes, even if the fault has left the lock with two holders.

";

const DESIGN: &str = "
## Guarantees that follow from the design

| backend | fault | why the guarantee holds, and why no test shows it |
| --- | --- | --- |
";

const REMARKS: &str = "
## The faults

| Fault | Name in `polylock guarantees` | What happens |
| --- | --- | --- |
| The holder crashes | holder crash | The holder's process is killed. |
| The holder is paused | holder pause | The process freezes for longer than its [lease](concepts.md#leases), for example on a suspended machine. When it resumes, polylock reports the lock as lost. |
| The network fails | partition | The holder cannot reach the server, or gets no replies. |
| The server restarts | server restart | The server's process is killed and restarted with its data. This does not include a power failure. |
| Another server takes over | failover | A replica, which may lack the latest writes, replaces the server. |
| The server's clock jumps | server clock step | The server's system clock is set forward or back. |
| The server's memory is full | eviction | The server may delete keys to make room. |
| The server's data is lost | data loss | The server is flushed, or restarts empty. |

The `memory:` backend is meant for tests. Its locks disappear with the process, so it makes no guarantees about faults.

## Assumptions

All guarantees assume that the clocks of client and server run at nearly the same speed. The `drift` option sets the
tolerated difference, which is 1% by default.

On etcd, exclusion assumes that the cluster's leader never [freezes](../lock-etcd/README.md#a-frozen-leader) for longer
than a lease and then resumes. Use fencing tokens, which keep growing even then.

The guarantees also assume that only polylock changes a lock's keys, rows or files. Each backend's page lists its
further assumptions.
";
