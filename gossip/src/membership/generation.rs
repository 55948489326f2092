//! The number of each run of a node's gossip. Peers treat a higher number as newer, so it must increase with every
//! start.
//!
//! It is stored in a file, and is at least the seconds since the Unix epoch. So it also increases if the file is lost,
//! or is put back to an older copy: peers would ignore a run whose number they already know.

use super::GossipError;
use std::{
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};
use waifud_common::files;
use waifud_model::side_files;

/// Stores and returns the next generation.
pub(super) async fn next(path: PathBuf) -> Result<u64, GossipError> {
    let kept = path.clone();
    let outcome = tokio::task::spawn_blocking(move || advance(&kept, SystemTime::now())).await;
    outcome.map_err(io::Error::other).flatten().map_err(|source| GossipError::Generation { path, source })
}

fn advance(path: &Path, now: SystemTime) -> io::Result<u64> {
    let last: u64 = side_files::GOSSIP_GENERATION.read_text(path)?.unwrap_or(0);
    let clock = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let next = clock.max(last + 1);
    files::replace(path, format!("{next}\n").as_bytes())?;
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn generation_grows_despite_clock_or_file_loss() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("generation");
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(advance(&path, at(1000)).unwrap(), 1000);
        assert_eq!(advance(&path, at(1000)).unwrap(), 1001);
        assert_eq!(advance(&path, at(5)).unwrap(), 1002);
        assert_eq!(advance(&path, at(2000)).unwrap(), 2000);
        std::fs::write(&path, "no number").unwrap();
        assert_eq!(advance(&path, at(2001)).unwrap(), 2001);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(advance(&path, at(2002)).unwrap(), 2002);
        std::fs::write(&path, "2000").unwrap();
        assert_eq!(advance(&path, at(2010)).unwrap(), 2010, "an older copy of the file, seconds later");
    }
}
