use std::os::fd::AsFd;

/// The kind of file system that a directory is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    /// A local disk. The name is known for the common kinds.
    Disk(Option<&'static str>),
    /// overlayfs, which is usually the writable layer of a container.
    Overlay,
    /// A file system in memory, which is empty after a reboot.
    Memory,
    /// A file system that may be shared between machines.
    Network(&'static str),
}

impl FileSystem {
    #[cfg(target_os = "macos")]
    pub(crate) fn of(directory: impl AsFd) -> rustix::io::Result<Self> {
        /// The mount flag of a local volume, from sys/mount.h.
        const MNT_LOCAL: u32 = 0x1000;
        let is_local = rustix::fs::fstatfs(directory)?.f_flags & MNT_LOCAL != 0;
        Ok(if is_local { Self::Disk(None) } else { Self::Network("a volume that is not local") })
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn of(directory: impl AsFd) -> rustix::io::Result<Self> {
        // The magic numbers have 32 bits; the field's type differs between architectures.
        Ok(Self::from_magic(rustix::fs::fstatfs(directory)?.f_type as u32))
    }

    /// Identifies a file system by the `f_type` of `statfs(2)`. The numbers are from linux/magic.h and the sources of
    /// the file systems.
    #[cfg_attr(target_os = "macos", allow(dead_code))]
    fn from_magic(magic: u32) -> Self {
        match magic {
            0x0102_1994 | 0x8584_58f6 => Self::Memory,
            0x0000_6969 => Self::Network("NFS"),
            0x0000_517b | 0xff53_4d42 | 0xfe53_4d42 => Self::Network("SMB"),
            0x0000_564c => Self::Network("NCP"),
            0x0102_1997 => Self::Network("9P"),
            0x0116_1970 => Self::Network("GFS2"),
            0x00c3_6400 => Self::Network("Ceph"),
            0x0bd0_0bd0 => Self::Network("Lustre"),
            0x5346_414f | 0x6b41_4653 => Self::Network("AFS"),
            // FUSE counts as a network file system, because it is used by sshfs, GlusterFS, virtiofs and clients of
            // object stores.
            0x6573_5546 => Self::Network("FUSE"),
            0x7375_7245 => Self::Network("Coda"),
            0x7461_636f => Self::Network("OCFS2"),
            0x786f_4256 => Self::Network("VirtualBox shared folder"),
            0xaad7_aaea => Self::Network("PanFS"),
            0x4750_4653 => Self::Network("GPFS"),
            0x794c_7630 => Self::Overlay,
            0x0000_ef53 => Self::Disk(Some("ext2, ext3 or ext4")),
            0x5846_5342 => Self::Disk(Some("XFS")),
            0x9123_683e => Self::Disk(Some("Btrfs")),
            0x2fc1_2fc1 => Self::Disk(Some("ZFS")),
            0xf2f5_2010 => Self::Disk(Some("F2FS")),
            _ => Self::Disk(None),
        }
    }

    /// Returns `true` if synced files survive a reboot.
    pub(crate) fn is_durable(self) -> bool {
        matches!(self, Self::Disk(_) | Self::Overlay)
    }

    /// Returns the name to show in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Disk(name) => name.unwrap_or("a local file system"),
            Self::Overlay => "overlayfs",
            Self::Memory => "tmpfs or ramfs",
            Self::Network(name) => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_are_recognised() {
        let network = [
            (0x6969, "NFS"),
            (0x517b, "SMB"),
            (0xff53_4d42, "SMB"),
            (0xfe53_4d42, "SMB"),
            (0x0102_1997, "9P"),
            (0x6573_5546, "FUSE"),
            (0x00c3_6400, "Ceph"),
            (0x5346_414f, "AFS"),
        ];
        for (magic, name) in network {
            assert_eq!(FileSystem::from_magic(magic), FileSystem::Network(name));
        }
        // These are the magic numbers of ext4, XFS, Btrfs, ZFS, F2FS and overlayfs.
        for magic in [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x794c_7630] {
            assert!(FileSystem::from_magic(magic).is_durable(), "{magic:x}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_file_system_of_a_directory_is_found() {
        let shm = std::fs::File::open("/dev/shm").unwrap();
        assert_eq!(FileSystem::of(shm).unwrap(), FileSystem::Memory);
    }
}
