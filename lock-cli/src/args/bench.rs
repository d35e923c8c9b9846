//! The arguments of `polylock bench`.

use std::path::PathBuf;

use lock_bench::PlanArguments;

const HELP: &str = "\
What is measured:
  uncontended  one client acquires and releases one name: p50 and p99, client
               and local server on one core
  throughput   64 tasks, a name each: pairs a second, client CPU for each pair
  hand-over    16 waiters on one name, in one process and in four: how fast the
               lock goes to another waiter, how fairly, and that it never has
               two holders
  waiting      100 waiters on a name that is held: commands a second, CPU
  holding      1,000 and 10,000 names, held and renewed: the same, memory, and
               whether any is lost
  crash        the holder is killed with SIGKILL: when the next one holds

By default each contender has 5 turns of 3 s, and a server takes about seven minutes. handover-within, \
handover-between and holding-many choose one half of a workload. Kubernetes and S3 skip waiting, holding and crash.

Beside our locks, \"cheapest\" sends the fewest requests that lock at all, without a fencing token and a queue, and \
\"raw\" the requests of polylock without its batches, both on the bare driver. All take turns. The machine's noise is in every time; \
what can be trusted is the ratio to the cheapest, and for hand-overs to the best other lock. Nothing else should run meanwhile, and the server should \
be the one that will be used, as it will be configured: it is under full load for minutes.

The report opens with one table that compares your servers, and a conclusion. A difference within the noise is a tie.

The benchmark uses at most half of the connections that a server reports as free, and warns you if that reduces a \
workload. It locks under a temporary prefix, or in temporary tables, and removes them at the end. Ctrl-C also removes \
them, and prints what was measured. Your user needs CREATE on a PostgreSQL database, CREATE and DROP on a MySQL database, \
SCAN on Redis, the verbs update, list and delete on Kubernetes Leases, and permission to list and delete on S3.

Exit codes:
  0      all was measured
  1      some server or contender failed, and the rest was measured; a promise
         was not kept: two held one lock, a held lock was lost, a take-over came
         late; or a file cannot be written
  2      usage: an argument or URL cannot be used, a file cannot be made
  128+n  stopped by signal n; what was measured until then was printed

Examples:
  polylock bench redis://127.0.0.1 --quick
  polylock bench redis://127.0.0.1 etcd://127.0.0.1 --html report.html
  polylock bench --url-file secret-url --only uncontended,crash --json - | jq .";

#[derive(Debug, clap::Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Bench {
    /// The servers, such as redis://127.0.0.1 or file:///var/lib/locks
    ///
    /// Other users of this machine see arguments: a URL with a password belongs into a file.
    #[arg(value_name = "URL", required_unless_present = "url_file")]
    pub(crate) urls: Vec<String>,
    /// A file that holds the URL of one more server; may be given again
    #[arg(long, value_name = "PATH")]
    pub(crate) url_file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) plan: PlanArguments,
    /// Let other lock libraries take part
    ///
    /// Some in Rust need a build with the Cargo feature "bench-peers"; those in Python and Java, the
    /// interpreter and the library.
    #[arg(long)]
    pub(crate) peers: bool,
    /// Write the results as JSON; with -, to standard output in place of the table
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write a page with diagrams, for a browser
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}
