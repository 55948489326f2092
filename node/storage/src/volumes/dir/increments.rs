//! Sends one snapshot to a directory that has earlier ones, as its difference from one of those. The two nodes merge their
//! files by themselves, so they refer to content only by the ids of snapshots.

use super::{
    DirPool,
    packing::file_name,
    tree::{Layer, Tree},
    vm_files::VmFiles,
};
use crate::volumes::{
    CHAIN_MAX, Snapshot, VolumeError, Which,
    base::header,
    pool::Pool as _,
    shipment::{Holdings, Order, Piece, Receiver, Sender},
    sync,
    work::{Result, Source, format_of, on_thread},
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use waifud_model::{
    digest::Blake3,
    ids::{SnapshotId, VmId},
    name::PoolName,
    template::ImageFormat,
};

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::volumes) enum Increment {
    /// Its content follows. The answer is the name of the file that has it.
    Part { snapshot: SnapshotId, disk: String, size: u64, start: Start },
    /// Makes those files the disks of this snapshot, all at once.
    Commit(Box<Snapshot>, Vec<(String, String)>),
}

/// What a part is written on.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::volumes) enum Start {
    Zeros,
    Image(String),
    /// A disk of a snapshot that both nodes have.
    Shared(SnapshotId, String),
    /// One that is probably similar. All data is compared by hashes.
    Similar(SnapshotId, String),
}

/// The nearest file below `top` that the other node has as a disk of a snapshot, and how many files are above it.
fn shared(tree: &Tree, top: &str, (theirs, pool): (&Holdings, &PoolName)) -> Option<(usize, Start)> {
    let is_intact = |id: &SnapshotId| !tree.altered.contains(id) && !theirs.altered.contains(id);
    tree.chain(top).enumerate().find_map(|(above, file)| {
        tree.snapshots.iter().filter(|(snapshot, _)| is_intact(&snapshot.id)).find_map(|(snapshot, parts)| {
            let (disk, _) = parts.iter().find(|(disk, part)| *part == file && theirs.has(snapshot, disk, pool))?;
            Some((above, Start::Shared(snapshot.id, disk.clone())))
        })
    })
}

/// The other node's newest state of the same disk.
fn similar(vm: VmId, (snapshot, which): (&Snapshot, &Which), (theirs, pool): (&Holdings, &PoolName)) -> Option<Start> {
    let part = |of: &Snapshot| Which::all(&of.disks).into_iter().find(|(other, ..)| other.name() == which.name());
    let (.., size) = part(snapshot)?;
    let same_guest = |other: &&Snapshot| {
        (other.disks.instance, &other.disks.image) == (snapshot.disks.instance, &snapshot.disks.image)
    };
    theirs.complete.iter().rev().filter(same_guest).find_map(|other| {
        let (disk, ..) = part(other).filter(|(_, there, then)| there == pool && *then <= size)?;
        Some(Start::Similar(other.id, disk.file(vm)))
    })
}

impl DirPool {
    pub(super) async fn send_increment(
        &self,
        vm: VmId,
        snapshot: &Snapshot,
        target @ (_, pool): (&Holdings, &PoolName),
        sender: &mut Sender,
    ) -> Result<()> {
        let order = |increment| Order::Piece(pool.clone(), Piece::Increment(increment));
        let mut files = Vec::new();
        for (which, ..) in Which::all(&snapshot.disks).into_iter().filter(|(_, of, _)| of == pool) {
            let (mut tree, top) = self.find(vm, &which, Some(snapshot.id)).await?;
            tree.altered = self.altered(vm).await?;
            let source = self.read(vm, &which, Some(snapshot.id)).await?;
            let layers = tree.chain(&top).count();
            let fresh = || source.chain.get(layers).map_or(Start::Zeros, |image| Start::Image(file_name(image)));
            let (above, start) = shared(&tree, &top, target)
                .unwrap_or_else(|| (layers, similar(vm, (snapshot, &which), target).unwrap_or_else(fresh)));
            let ranges =
                self.written(&source.chain[..if matches!(start, Start::Similar(..)) { 0 } else { above }]).await?;
            let (path, disk) = (&source.chain[0], which.file(vm));
            let only = match start {
                Start::Similar(..) => None,
                Start::Zeros | Start::Image(_) => Some(ranges),
                Start::Shared(..) => {
                    let old = Source::files(ImageFormat::Qcow2, source.chain[above..].to_vec());
                    let both = [self.tool.open(&source, false).await?, self.tool.open(&old, false).await?];
                    Some(sync::changed(both, path, ranges).await?)
                }
            };
            let content = self.tool.open(&source, false).await?;
            let part = Increment::Part { snapshot: snapshot.id, disk: disk.clone(), size: content.size(), start };
            sender.wire.send(&order(part)).await?;
            sync::send(content, path, only, sender).await?;
            files.push((disk, sender.wire.reply().await?));
            sender.wire.reply::<()>().await?;
        }
        sender.wire.ask(&order(Increment::Commit(Box::new(snapshot.clone()), files))).await
    }

    pub(super) async fn take_increment(
        &self,
        vm: VmId,
        increment: Increment,
        receiver: &mut Receiver<'_>,
    ) -> Result<()> {
        match increment {
            Increment::Part { snapshot, disk, size, start } => {
                // The next try finds this name again, and sends only what the file lacks.
                let key = Blake3::of(format!("{snapshot} {disk} {start:?}").as_bytes()).to_string();
                let name = VmFiles::layer(vm, &key[..16]);
                let path = self.dir.join(&name);
                if !path.exists() {
                    self.begin_part(vm, &name, &start, size).await?;
                }
                let source = Source::files(ImageFormat::Qcow2, self.chain(vm, path.clone(), None).await?);
                let is_whole = matches!(start, Start::Similar(..));
                sync::receive(self.tool.open(&source, true).await?, &path, is_whole, receiver).await?;
                receiver.wire.answer(name).await
            }
            Increment::Commit(snapshot, files) => on_thread(&self.files(vm), |own| commit(own, *snapshot, files)).await,
        }
    }

    /// Creates the file for a part. It is garbage until it is committed.
    async fn begin_part(&self, vm: VmId, name: &str, start: &Start, size: u64) -> Result<()> {
        let own = self.files(vm);
        let tree = on_thread(&own, VmFiles::tree).await?;
        let (mut parent, image) = match start {
            Start::Zeros => (None, None),
            Start::Image(image) => (None, Some(self.images.join(file_name(Path::new(image))))),
            Start::Shared(id, disk) | Start::Similar(id, disk) => {
                (Some(tree.file(disk, Some(*id)).ok_or(VolumeError::NoSnapshot(*id))?.to_owned()), None)
            }
        };
        let below: Option<PathBuf> = parent.as_ref().map(|parent| own.path(parent)).or(image);
        let is_copy = matches!(start, Start::Similar(..)) && self.features().reflinks;
        let file = match (parent.clone(), &below) {
            // Snapshots that are files of their own on the source would otherwise make one long chain here.
            (Some(like), Some(path)) if is_copy && on_thread(path, |path| header(path)).await?.virtual_size == size => {
                parent = tree.parent(&like).map(str::to_owned);
                on_thread(&own, move |own| own.reflink(&like)).await?
            }
            (Some(parent), _) if tree.chain(&parent).count() + 3 > CHAIN_MAX => {
                return Err(VolumeError::LongChain(CHAIN_MAX));
            }
            _ => self.overlay(vm, below.as_deref().map(|path| (path, format_of(path))), size).await?,
        };
        let name = name.to_owned();
        on_thread(&own, move |own| {
            own.change(|tree| Ok(tree.files.insert(name.clone(), Layer { parent, unsettled: false })))?;
            own.finish(file, &name)
        })
        .await
    }
}

/// The files get new names, because merges will change them, and no later try may take one for its own.
fn commit(own: &VmFiles, snapshot: Snapshot, files: Vec<(String, String)>) -> Result<()> {
    let mut parts = Vec::new();
    for (disk, file) in files {
        let name = own.new_layer();
        own.change(|tree| {
            let layer = tree.files.get(&file).cloned().ok_or_else(|| VolumeError::NoDisk(file.clone()))?;
            Ok(tree.files.insert(name.clone(), layer))
        })?;
        own.link(&file, &own.path(&name))?;
        own.unlink(&file)?;
        parts.push((disk, name));
    }
    own.change(|tree| {
        tree.snapshots.retain(|(other, _)| other.id != snapshot.id);
        tree.snapshots.push((snapshot, parts.into_iter().collect()));
        Ok(())
    })
}
