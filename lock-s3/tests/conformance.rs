//! The conformance suite on one MinIO.

use std::{process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, servers::Minio};
use lock_s3::DRIVER;

fn main() -> ExitCode {
    let fixture = DriverFixture::new("s3", DRIVER, Minio::start).with_offers(Minio::OFFERS);
    // A single server has no clock skew.
    let fixture = fixture.with_url_suffix("&connect_timeout=30s&poll_interval=100ms&skew=0");
    let fixture = fixture.with_guarantees(|guarantees| guarantees.expiry_lag -= Duration::from_secs(1));
    // With the grace, this is a lease of just under two seconds. Leases have whole seconds.
    lock_conformance::main(fixture.with_ttl(Duration::from_millis(1800)))
}
