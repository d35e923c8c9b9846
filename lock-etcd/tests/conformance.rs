//! The conformance suite on one etcd server, and on three.

use std::{io, process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, Server, Suite, servers::Etcd};
use lock_core::state::Record;
use lock_etcd::DRIVER;

/// The test groups that depend on replication. The other groups behave as they do on a single server.
const ON_A_CLUSTER: &[&str] = &["exclusion", "fencing", "laws", "loss", "reconnect", "recovery"];

fn main() -> ExitCode {
    Suite::new(fixture("etcd", Etcd::start))
        .in_full(fixture("etcd-cluster", || Etcd::cluster("etcd")).with_groups(ON_A_CLUSTER))
        .in_full(fixture("etcd-3.5-cluster", || Etcd::cluster(&Etcd::newer()?)).with_groups(ON_A_CLUSTER))
        .run()
}

fn fixture(name: &'static str, start: fn() -> io::Result<Etcd>) -> DriverFixture {
    // This ttl plus the grace gives a lease of one second, which is the shortest that etcd supports.
    let ttl = Duration::from_millis(900);
    DriverFixture::new(name, DRIVER, start).with_offers(Etcd::OFFERS).with_ttl(ttl).with_leftovers(leftovers)
}

/// Lists leftover data, except for records and their leases, which are meant to stay for 100 days.
fn leftovers(server: &dyn Server) -> io::Result<Vec<String>> {
    let keys = server.command(&["get", "--prefix", "", "--keys-only", "--write-out", "fields"])?;
    let field = |name| keys.lines().filter_map(move |line| line.strip_prefix(name));
    let mut left: Vec<_> =
        field("\"Key\" : ").filter(|key| !key.contains("/%record/")).map(str::to_owned).collect();
    let in_use: Vec<i64> = field("\"Lease\" : ").filter_map(|id| id.parse().ok()).collect();
    // Skip the first line, which contains the number of leases.
    for lease in server.command(&["lease", "list"])?.lines().skip(1) {
        if i64::from_str_radix(lease, 16).is_ok_and(|id| in_use.contains(&id)) {
            continue;
        }
        // Recognize a record's lease by its length too, because a cancelled write can leave the lease without a key.
        let answer = server.command(&["lease", "timetolive", lease, "--write-out", "fields"])?;
        let length = answer.lines().find_map(|line| line.strip_prefix("\"GrantedTTL\" : ")?.parse().ok());
        if length.is_none_or(|seconds| Duration::from_secs(seconds) < Record::LIFETIME) {
            left.push(lease.into());
        }
    }
    Ok(left)
}
