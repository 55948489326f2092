//! Reserves disk space for the replicated state, for when the disk is full otherwise.
//!
//! In: the free space on the data directory's file system. Out: a file that occupies space. It is deleted when the disk is nearly full, so
//! that users can still delete VMs. If a write fails all the same, this node stops taking part in the consensus. Then
//! [`Ballast::disk_recovered`] returns when the disk is writable again, and the process can be restarted.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_tasks::{Next, Periodic};

use nix::{fcntl::posix_fallocate, sys::statvfs::statvfs};
use tokio::{task::spawn_blocking, time::sleep};
use waifud_common::files;
use waifud_consensus::Handle;

/// Enough for some hundred thousand log entries.
const SIZE: u64 = 64 << 20;
/// With less free space than this, the file is deleted.
const SCARCE: u64 = 16 << 20;
/// With this much free space, the file is created. Much more than the other limit, or else a nearly full disk would make it come and go.
const AMPLE: u64 = 8 * SIZE;
/// How often to check the free space. A guest can fill the last MiB of a fast disk within seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The file, in this node's private directory.
#[derive(Debug, Clone)]
pub(crate) struct Ballast {
    dir: PathBuf,
}

impl Ballast {
    pub(crate) const fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    fn file(&self) -> PathBuf {
        self.dir.join("ballast")
    }

    /// Creates the file when there is plenty of space, and deletes it when there is little. Never returns.
    pub(crate) async fn maintain(self, periodic: Periodic) {
        let round = async move || {
            let ballast = self.clone();
            spawn_blocking(move || ballast.adjust(free(&ballast.dir)?)).await??;
            Ok(Next::Interval)
        };
        periodic.work("reserved space", CHECK_INTERVAL).run(round).await;
    }

    fn adjust(&self, free: u64) -> io::Result<()> {
        let is_held = self.file().exists();
        if is_held && free < SCARCE {
            self.give_up()?;
            tracing::error!(
                free,
                "the disk is full, and this node now uses the space reserved for its own state; delete something"
            );
        } else if !is_held && free >= AMPLE {
            // Not a sparse file, because it must really occupy its space.
            let made = File::create(self.file()).and_then(|file| Ok(posix_fallocate(file, 0, SIZE as i64)?));
            made.or_else(|error| self.give_up().and(Err(error)))?;
        }
        Ok(())
    }

    fn give_up(&self) -> io::Result<()> {
        files::remove(&self.file()).map(drop)
    }

    /// Waits until this node has stopped taking part because of its disk, and the disk is writable again.
    pub(crate) async fn disk_recovered(self, consensus: &Handle) {
        let mut status = consensus.status();
        let halted = status.wait_for(|status| status.halted.is_some()).await.is_ok();
        if !halted || !consensus.disk_failed() {
            return std::future::pending().await;
        }
        loop {
            let ballast = self.clone();
            match spawn_blocking(move || ballast.try_disk()).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => tracing::debug!(%error, "the disk is not writable yet"),
                Err(error) => tracing::error!(%error, "could not test the disk"),
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn try_disk(&self) -> io::Result<()> {
        self.give_up()?;
        if free(&self.dir)? < SCARCE {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let path = self.dir.join("trial");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[0; 4096])?;
            file.sync_all()
        });
        written.and(fs::remove_file(path))
    }
}

fn free(dir: &Path) -> io::Result<u64> {
    let disk = statvfs(dir)?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_space_is_freed_on_a_nearly_full_disk() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(dir.path().to_owned());
        let held = || fs::metadata(ballast.file()).map_or(0, |file| file.len());
        ballast.adjust(AMPLE - 1).unwrap();
        assert_eq!(held(), 0);
        ballast.adjust(AMPLE).unwrap();
        assert_eq!(held(), SIZE);
        ballast.adjust(SCARCE).unwrap();
        assert_eq!(held(), SIZE);
        ballast.adjust(SCARCE - 1).unwrap();
        assert_eq!(held(), 0);
    }
}
