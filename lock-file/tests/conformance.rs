//! Runs the conformance suite on a temporary directory. The directory may be in `/dev/shm`, where fencing tokens are
//! not guaranteed to survive a reboot.

use std::process::ExitCode;

use lock_conformance::{DriverFixture, Need, Suite, servers::Directory};
use lock_file::DRIVER;

fn main() -> ExitCode {
    let fixture = DriverFixture::new("file", DRIVER, || Directory::new("file"));
    Suite::new(fixture.with_offers(&[Need::DeleteRecord, Need::LoseData])).with_many_threads().run()
}
