//! Decides whether guests' disks go through the host's page cache.
//!
//! They bypass it (`O_DIRECT`) where possible, so that they do not fill the host's memory. btrfs is an exception: guests
//! change data while it is being written, so its checksums do not match, and Linux before 6.15 reports errors when the
//! data is read (kernel commit 968f19c5b1b7). Files without checksums (`chattr +C` on their directory) are not affected.

#![allow(unsafe_code, reason = "nix has no wrapper for this ioctl")]

use crate::hypervisor::DiskCache;
use nix::{
    errno::Errno,
    fcntl::OFlag,
    libc,
    sys::statfs::{BTRFS_SUPER_MAGIC, statfs},
};
use std::{
    fs::{File, OpenOptions},
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::Path,
};

/// `FS_NOCOW_FL` in `linux/fs.h`. New files inherit it from their directory.
const NOCOW: libc::c_int = 0x0080_0000;

/// The cache mode for disks in this directory.
pub(super) fn cache_for(dir: &Path) -> DiskCache {
    let cache = choose(supports_direct(dir), has_checksums(dir));
    tracing::debug!(dir = %dir.display(), ?cache, "cache mode of guests' disks");
    cache
}

const fn choose(supports_direct: bool, has_checksums: bool) -> DiskCache {
    if supports_direct && !has_checksums { DiskCache::None } else { DiskCache::Writeback }
}

fn supports_direct(dir: &Path) -> bool {
    let probe = dir.join(".direct");
    let direct = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(OFlag::O_DIRECT.bits())
        .open(&probe)
        .is_ok();
    // If the probe file cannot be removed, it is empty and the next start reuses it.
    let _ = std::fs::remove_file(probe);
    direct
}

fn has_checksums(dir: &Path) -> bool {
    let is_btrfs = statfs(dir).is_ok_and(|found| found.filesystem_type() == BTRFS_SUPER_MAGIC);
    // Disks that are older than the directory's flag still have checksums.
    let disks = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    is_btrfs && !std::iter::once(dir.to_owned()).chain(disks).all(|path| is_nocow(&path).unwrap_or(false))
}

fn is_nocow(dir: &Path) -> io::Result<bool> {
    let dir = File::open(dir)?;
    let mut flags: libc::c_int = 0;
    // SAFETY: the descriptor is open during the call. The kernel writes an `int`, although the request is defined with
    // `long`.
    let done = unsafe { libc::ioctl(dir.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut flags) };
    Errno::result(done)?;
    Ok(flags & NOCOW != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_with_checksums_use_the_page_cache() {
        assert_eq!(choose(true, false), DiskCache::None);
        assert_eq!(choose(true, true), DiskCache::Writeback);
        assert_eq!(choose(false, false), DiskCache::Writeback);
    }
}
