//! Finds out what the file system of a directory can do.
//!
//! Disks bypass the page cache (`O_DIRECT`) where possible, so that they do not fill the host's memory. btrfs is an exception:
//! guests change data while it is being written, so its checksums do not match, and Linux before 6.15 reports errors when the
//! data is read (kernel commit 968f19c5b1b7). Files without checksums (`chattr +C` on their directory) are not affected. ZFS
//! is an exception for the same reason: since version 2.3 it obeys the flag, and fails such writes (`zfs(4)`,
//! `zfs_vdev_direct_write_verify`).

use crate::volumes::names::SUFFIX;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, statfs};
use rustix::fs::{IFlags, OFlags, fcntl_setfl, ioctl_ficlone, ioctl_getflags};
use std::{fs::File, io, path::Path};

/// From OpenZFS's `include/sys/fs/zfs.h`.
const ZFS_SUPER_MAGIC: FsType = FsType(0x2fc1_2fc1);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    /// Disks can bypass the page cache.
    pub(super) direct: bool,
    /// Files can share blocks.
    pub(super) reflinks: bool,
}

impl Features {
    pub(super) fn of(dir: &Path) -> io::Result<Self> {
        let kind = statfs(dir)?.filesystem_type();
        let probe = tempfile::tempfile_in(dir)?;
        let direct = kind != ZFS_SUPER_MAGIC && fcntl_setfl(&probe, OFlags::DIRECT).is_ok();
        // A directory on ZFS may accept the call too, but fails for data that was written in the last seconds.
        let reflinks = matches!(kind, BTRFS_SUPER_MAGIC | XFS_SUPER_MAGIC)
            && ioctl_ficlone(tempfile::tempfile_in(dir)?, &probe).is_ok();
        if kind != BTRFS_SUPER_MAGIC {
            return Ok(Self { direct, reflinks });
        }
        // Disks that are older than the directory's flag still have checksums, and cannot share blocks with newer ones.
        let paths = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path());
        let nocow = is_nocow(dir);
        let alike = paths.filter(|path| path.to_string_lossy().ends_with(SUFFIX)).all(|disk| is_nocow(&disk) == nocow);
        Ok(Self { direct: direct && nocow && alike, reflinks: reflinks && alike })
    }
}

fn is_nocow(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    #[ignore = "needs ZFS"]
    fn zfs_directory_does_not_bypass_the_cache() {
        let zfs = |arguments: &[&str]| assert!(Command::new("zfs").args(arguments).status().unwrap().success());
        zfs(&["create", "-o", "mountpoint=/mnt/files", "tank/files"]);
        assert!(!Features::of("/mnt/files".as_ref()).unwrap().direct);
        zfs(&["destroy", "tank/files"]);
    }
}
