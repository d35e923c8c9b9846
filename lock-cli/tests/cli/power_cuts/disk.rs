//! A file system whose unsynced data can be lost.

use std::{fs, path::PathBuf, process::Command};

use crate::support::{TestDir, text, until};

/// An ext4 file system on a loop device. Its image has only what the kernel has written out of its page cache.
pub(super) struct Disk(TestDir);

impl Disk {
    pub(super) fn new() -> Self {
        let disk = Self(TestDir::new());
        disk.sh(
            "chmod 755 . && mkdir disk && truncate -s 1G image && mkfs.ext4 -q -E lazy_itable_init=0 image",
        );
        disk.mount();
        disk
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.path("disk")
    }

    pub(super) fn sync(&self) {
        self.sh("sync --file-system disk");
    }

    /// Replaces the file system with what would be left of it after a power cut.
    pub(super) fn cut_power(&self) {
        let device = self.sh("basename $(findmnt --noheadings --output SOURCE disk)");
        let activity = || fs::read_to_string(format!("/sys/block/{device}/stat")).unwrap();
        until("a copy during which the kernel writes nothing", || {
            let before = activity();
            self.sh("cp --sparse=always image copy");
            activity() == before
        });
        self.sh("umount --lazy disk && mv copy image");
        self.mount();
    }

    /// The long commit interval keeps the journal from making up for a missing sync.
    fn mount(&self) {
        self.sh("mount -o loop,commit=600 image disk");
    }

    fn sh(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-c", script]).current_dir(self.0.path("")).output().unwrap();
        assert!(
            output.status.success(),
            "this test needs root and loop devices; {script}: {}",
            text(&output.stderr)
        );
        text(&output.stdout).trim().into()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}
