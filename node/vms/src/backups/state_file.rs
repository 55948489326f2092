//! Fetches the cluster's state from a target, for `waifud restore` on a machine without a cluster.

use super::{catalog, targets::access};
use std::{collections::BTreeSet, io, os::unix::fs::FileExt as _};
use tempfile::NamedTempFile;
use waifud_backup::{BackupError, Control, Repository, Stored};
use waifud_model::{backup::Access, time::Timestamp};

/// A backup of the cluster's state, encrypted with the password of its target.
#[derive(Debug)]
pub struct StateFile {
    /// The file. It is deleted when this is dropped.
    pub file: NamedTempFile,
    /// The moment that it shows.
    pub at: Timestamp,
}

#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    #[error(transparent)]
    Target(#[from] BackupError),
    #[error("could not write a temporary file")]
    File(#[from] io::Error),
    #[error(
        "the target has no such backup of the cluster's state. Its VMs can be restored into any cluster, also a new \
         one: waifuctl backup target add NAME --sheet FILE, then waifuctl backup restore --lost"
    )]
    Missing,
    #[error("several backups fit; choose one with --backup ID:\n{0}")]
    Ambiguous(String),
}

/// Whether one cluster made these backups, each of its histories after the one before. Otherwise the newest one may be that of
/// a copy of the cluster.
fn is_one_line(sorted: &[Stored]) -> bool {
    let mut origins: Vec<_> = sorted.iter().map(catalog::origin).collect();
    origins.dedup();
    origins.iter().collect::<BTreeSet<_>>().len() == origins.len()
        && origins.windows(2).all(|pair| pair[0].0 == pair[1].0)
}

/// Fetches the backup whose id begins with `prefix`, or the newest one. Blocks.
pub fn fetch_state(target: Access, prefix: Option<&str>) -> Result<StateFile, StateFileError> {
    let repository = Repository::open(&access(target), None)?;
    let mut all = repository.list()?;
    all.retain(|stored| stored.host == catalog::STATE_HOST && stored.id.starts_with(prefix.unwrap_or_default()));
    all.sort_by_key(|stored| catalog::value::<u64>(stored, "order"));
    if (prefix.is_some() && all.len() > 1) || !is_one_line(&all) {
        let line = |stored: &Stored| {
            let (cluster, history) = catalog::origin(stored);
            let at = waifud_api::time::Time(Timestamp(stored.time_ms));
            let node: String = catalog::value(stored, "node").unwrap_or_default();
            format!(
                "  {:.8}  {at}  cluster {cluster}  history {history}  node {node}
",
                stored.id
            )
        };
        return Err(StateFileError::Ambiguous(all.iter().map(line).collect()));
    }
    let stored = all.pop().ok_or(StateFileError::Missing)?;
    let file = NamedTempFile::new()?;
    file.as_file().set_len(stored.size)?;
    let mut write = |offset, data: &[u8]| file.as_file().write_all_at(data, offset);
    repository.restore(&stored.id, catalog::STATE, &mut write, &Control::default())?;
    Ok(StateFile { file, at: Timestamp(stored.time_ms) })
}
