//! Runs the conformance suite on a temporary directory, which is in memory if `/dev/shm` has room.

use std::process::ExitCode;

use lock_conformance::{DriverFixture, Need, Suite, servers::Directory};
use lock_core::guarantees::Fault;
use lock_file::DRIVER;

fn main() -> ExitCode {
    let fixture = DriverFixture::new("file", DRIVER, || Directory::new("file")).with_guarantees(|expected| {
        if !is_in_memory() {
            expected.fencing = expected.fencing.with(Fault::ServerRestart);
        }
    });
    Suite::new(fixture.with_offers(&[Need::DeleteRecord, Need::LoseData])).with_many_threads().run()
}

/// Returns `true` if the suite's directories are on tmpfs, where fencing tokens do not survive a reboot.
fn is_in_memory() -> bool {
    let directory = Directory::new("file").expect("a temporary directory can be created");
    rustix::fs::statfs(directory.path()).expect("the directory exists").f_type == 0x0102_1994
}
