//! The space on a file system, and the reserve that the node keeps for itself.
//!
//! If a node can no longer write its own state, it stops taking part in the consensus, and then not even the deletion of a template reaches
//! it. So images must leave the reserve free, and it is never allocated to VMs.

use nix::sys::statvfs::statvfs;
use std::{io, path::Path};
use waifud_model::size::ByteSize;

/// The default reserve is a twentieth of the size, and at least this much.
const RESERVE_LEAST: u64 = 10 << 30;
const RESERVE_SHARE: u64 = 20;
/// It is at most a fifth, because a small file system would otherwise have no room for anything.
const RESERVE_MOST_SHARE: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Room {
    pub free: ByteSize,
    pub all: ByteSize,
}

impl Room {
    pub fn of(path: &Path) -> io::Result<Self> {
        let stat = statvfs(path)?;
        // These types come from the C library and differ between architectures.
        #[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
        let bytes = |blocks| ByteSize::bytes((blocks as u64).saturating_mul(stat.fragment_size() as u64));
        Ok(Self { free: bytes(stat.blocks_available()), all: bytes(stat.blocks()) })
    }

    /// The space that the node keeps for itself.
    pub fn reserve(self, configured: Option<ByteSize>) -> ByteSize {
        let all = self.all.as_bytes();
        configured.unwrap_or(ByteSize::bytes(RESERVE_LEAST.clamp(all / RESERVE_SHARE, all / RESERVE_MOST_SHARE)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_grows_with_the_file_system() {
        let of = |all| Room { free: ByteSize::ZERO, all }.reserve(None);
        assert_eq!([400, 100, 10].map(ByteSize::gib).map(of), [20, 10, 2].map(ByteSize::gib));
        assert_eq!(
            Room { free: ByteSize::ZERO, all: ByteSize::gib(1) }.reserve(Some(ByteSize::gib(2))),
            ByteSize::gib(2)
        );
    }
}
