//! The conformance suite, on a directory. It may be in memory, which guarantees less than a disk.

use std::process::ExitCode;

use lock_conformance::{DriverFixture, Need, Suite, servers::Directory};
use lock_file::DRIVER;

fn main() -> ExitCode {
    let fixture = DriverFixture::new("file", DRIVER, || Directory::new("file"));
    Suite::new(fixture.with_offers(&[Need::DeleteRecord, Need::LoseData])).with_many_threads().run()
}
