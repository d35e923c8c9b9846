//! The conformance suite on a kube-apiserver.

use std::{env, process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, servers::Kubernetes};
use lock_kubernetes::DRIVER;

fn main() -> ExitCode {
    // A server takes several seconds to start, so only the full tier and soaks stop it and start it again.
    let restarts = env::var_os("POLYLOCK_FULL").is_some()
        || env::args().any(|argument| argument == "--full" || argument.starts_with("--soak"));
    let fixture = if restarts {
        DriverFixture::new("kubernetes", DRIVER, Kubernetes::start).with_offers(Kubernetes::OFFERS)
    } else {
        DriverFixture::new("kubernetes", DRIVER, Kubernetes::shared).with_offers(Kubernetes::SHARED_OFFERS)
    };
    // A single server has no clock skew.
    let fixture =
        fixture.with_url_suffix("&skew=0").with_guarantees(|g| g.expiry_lag -= Duration::from_secs(1));
    // With the grace, this is a lease of two seconds.
    lock_conformance::main(fixture.with_ttl(Duration::from_millis(1800)))
}
