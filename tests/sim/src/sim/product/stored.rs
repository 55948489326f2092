//! Reads what a machine's pools and the backup target have, without the product, so that this works while a daemon is down.

use super::{
    daemon::POOLS,
    ledger::{Content, Disks, content},
};
use anyhow::{Context as _, Result};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
};
use waifud_backup::fake::FakeTarget;
use waifud_model::{ids::VmId, name::DiskName};
use waifud_storage::volumes::{
    Snapshot, SnapshotKind, Which,
    fake_files::{Layer, SECTOR},
};

/// Where the directory of a pool is while it is not mounted.
pub(super) fn unmounted(dir: &Path) -> PathBuf {
    dir.with_extension("unmounted")
}

/// The parts of `ID.tree.json` that say which file has which disk.
#[derive(Deserialize)]
struct Tree {
    disks: BTreeMap<String, String>,
    snapshots: Vec<(Snapshot, BTreeMap<String, String>)>,
}

/// What the pools of a machine have, also for deleted VMs.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// What a guest would read in each file whose chain is whole.
    pub(super) files: Vec<Content>,
    /// The disks, with the names that users see. A pool that a disk has left may still have a file of that name.
    pub(super) disks: Vec<(String, Content)>,
    pub(super) snapshots: BTreeMap<(VmId, String), (SnapshotKind, Disks)>,
}

impl Stored {
    pub(super) fn read(host: &Path) -> Result<Self> {
        let mut stored = Self::default();
        for dir in POOLS.iter().map(|(_, dir)| host.join(dir)).flat_map(|dir| [unmounted(&dir), dir]) {
            let mut paths = Vec::new();
            list(&dir, &mut paths)?;
            // Nothing is promised about what moves have left.
            paths.retain(|path| !path.starts_with(dir.join("moved")));
            stored.add_pool(&paths)?;
        }
        Ok(stored)
    }

    /// A VM that is being deleted or undeleted has some files twice. Both have the same content.
    fn add_pool(&mut self, paths: &[PathBuf]) -> Result<()> {
        let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut layers = BTreeMap::new();
        for path in paths.iter().filter(|path| name(path).ends_with(".qcow2")) {
            layers.insert(name(path), Layer::read(&File::open(path)?)?);
        }
        let whole = |top: &Layer| {
            let (mut sectors, mut below) = (top.sectors.clone(), top.below.clone());
            while let Some(path) = below {
                let image = || Layer::read(&File::open(&path).ok()?).ok();
                let layer = layers.get(&name(&path)).cloned().or_else(image)?;
                sectors = layer.sectors.into_iter().chain(sectors).collect();
                below = layer.below;
            }
            Some(content(sectors.iter().map(|(at, data)| (*at, data))))
        };
        let files: BTreeMap<_, _> = layers.iter().filter_map(|(name, top)| Some((name.clone(), whole(top)?))).collect();
        self.disks.extend(files.clone());
        for path in paths.iter().filter(|path| name(path).ends_with(".tree.json")) {
            let tree: Tree = serde_json::from_slice(&fs::read(path)?)?;
            self.disks
                .extend(tree.disks.into_iter().filter_map(|(disk, file)| Some((disk, files.get(&file)?.clone()))));
            for (snapshot, parts) in tree.snapshots {
                for (disk, file) in parts {
                    let (vm, which) = Which::of_file(&disk).context("a tree names no disk")?;
                    let (_, disks) =
                        self.snapshots.entry((vm, snapshot.name.to_string())).or_insert((snapshot.kind, Disks::new()));
                    disks.extend(files.get(&file).map(|content| (which.name().cloned(), content.clone())));
                }
            }
        }
        self.files.extend(files.into_values());
        Ok(())
    }
}

/// Adds all files below `dir`.
pub(super) fn list(dir: &Path, paths: &mut Vec<PathBuf>) -> Result<()> {
    for entry in if dir.exists() { fs::read_dir(dir)?.collect() } else { Vec::new() } {
        let entry = entry?;
        if entry.file_type()?.is_dir() { list(&entry.path(), paths)? } else { paths.push(entry.path()) }
    }
    Ok(())
}

/// The disks in a backup, as the manual names their files.
pub(super) fn backup(target: &FakeTarget, id: &str) -> Option<Disks> {
    let disk = |(file, parts): (String, BTreeMap<u64, Vec<u8>>)| {
        let name: Option<DiskName> =
            file.strip_suffix(".raw")?.strip_prefix("disk-").and_then(|name| name.parse().ok());
        Some((name, content(parts.iter().map(|(offset, data)| (offset / SECTOR as u64, data)))))
    };
    Some(target.contents(id)?.into_iter().filter_map(disk).collect())
}
