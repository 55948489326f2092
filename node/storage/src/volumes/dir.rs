//! A pool of qcow2 files in a directory. A disk is an overlay on its image, so only what a guest changes takes space. A
//! snapshot is a file that no guest writes to any more.

mod changes;
mod contents;
mod features;
mod increments;
mod layers;
mod old_copy;
mod packing;
mod scan;
mod stamps;
mod tables;
mod tree;
mod vm_files;

pub(super) use increments::Increment;
pub(super) use packing::{FilePiece, PackedFiles};
pub(super) use vm_files::owner;

use super::{
    Merge, Snapshot, SnapshotKind, Volume, VolumeError, Which,
    base::{Base, header},
    deleted::{DELETED, MOVED, remove_if_empty},
    error::at,
    pool::{Area, Changes, Contents, Examined, Item, Origin, Pool},
    share::{CurrentShare, Share},
    shipment::{Holdings, Packed, Piece, Receiver, Sender},
    tool::Tool,
    work::{Result, Source, names_in, on_thread, unlink},
};
use crate::mounts;
use async_trait::async_trait;
use features::Features;
use parking_lot::{Mutex, RwLock};
use stamps::Stamp;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::NamedTempFile;
use tree::{Layer, Tree};
use vm_files::VmFiles;
use waifud_common::{
    files::{self, UNFINISHED},
    shell::quote,
};
use waifud_model::{
    ids::{NodeId, SnapshotId, TaskId, VmId},
    name::PoolName,
    size::ByteSize,
    template::ImageFormat,
};

const ID: &str = "pool-id";
const MARK: &str = "pool-owner";

#[derive(Debug, Clone)]
pub(super) struct DirPool {
    dir: PathBuf,
    images: PathBuf,
    /// The name of the file with its mark.
    mark: String,
    /// Whether its files name those below them without a path, so that they can be linked into another directory while they are open.
    is_portable: bool,
    pub(super) tool: Arc<dyn Tool>,
    features: Arc<Mutex<Features>>,
    turns: Arc<Mutex<BTreeMap<VmId, Arc<Mutex<()>>>>>,
    pub(super) share: CurrentShare,
    naming: Arc<RwLock<()>>,
    /// For each VM, the top file of its merge as it was before `qemu-img` copied its data.
    committed: Arc<Mutex<BTreeMap<VmId, (PathBuf, Stamp)>>>,
}

/// Creates the directory of a pool. Others may enter it but not list it: the hypervisor's account opens disks by name.
pub(super) fn create_dir(dir: &Path) -> Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o711).create(dir).map_err(at("create", dir))
}

impl DirPool {
    pub(super) fn new(dir: PathBuf, images: PathBuf, tool: Arc<dyn Tool>) -> Self {
        Self {
            dir,
            images,
            mark: MARK.to_owned(),
            is_portable: false,
            tool,
            features: Arc::default(),
            turns: Arc::default(),
            share: Arc::default(),
            naming: Arc::default(),
            committed: Arc::default(),
        }
    }

    /// For a directory in which each node has its own mark.
    pub(super) fn with_mark_of(self, node: NodeId) -> Self {
        Self { mark: format!("{MARK}-{node}"), ..self }
    }

    /// A pool like this one in a directory that also has the images. Without a directory, it is empty and takes no files.
    pub(super) fn portable(&self, dir: Option<PathBuf>) -> Self {
        let share = Arc::new(Mutex::new(if dir.is_some() { Share::All } else { Share::Only(BTreeSet::new()) }));
        Self { dir: dir.unwrap_or_else(|| self.dir.clone()), is_portable: true, share, ..self.clone() }
    }

    /// Blocks. A full pool must be usable, so that disks can be deleted.
    pub(super) fn find_features(&self) {
        match Features::of(&self.dir) {
            Ok(found) => *self.features.lock() = found,
            Err(error) => {
                tracing::warn!(dir = ?self.dir, %error, "could not test a pool for O_DIRECT and reflinks; it uses neither")
            }
        }
    }

    pub(super) fn images(&self) -> &Path {
        &self.images
    }

    fn features(&self) -> Features {
        *self.features.lock()
    }

    pub(super) fn files(&self, vm: VmId) -> VmFiles {
        self.files_in(Area::Live, vm)
    }

    fn files_in(&self, area: Area, vm: VmId) -> VmFiles {
        let dir = match area {
            Area::Live => self.dir.clone(),
            Area::Deleted => self.dir.join(DELETED).join(vm.to_string()),
            Area::Moved(id) => self.dir.join(MOVED).join(id.to_string()),
        };
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        let is_foreign = matches!(&*self.share.lock(), Share::Only(own) if !own.contains(&vm));
        VmFiles {
            dir,
            vm,
            is_foreign,
            turn: Arc::clone(turns.entry(vm).or_default()),
            naming: Arc::clone(&self.naming),
        }
    }

    /// The directory with the files of a VM in an area, as if it were the pool.
    fn within(&self, area: Area, vm: VmId) -> Self {
        Self { dir: self.files_in(area, vm).dir, ..self.clone() }
    }

    fn volume(&self, path: PathBuf) -> Volume {
        Volume::local(path, ImageFormat::Qcow2, !self.features().direct)
    }

    /// The tree, and the file of a disk or of its content in a snapshot.
    async fn find(&self, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<(Tree, String)> {
        let tree = on_thread(&self.files(vm), VmFiles::tree).await?;
        let name = tree.file(&which.file(vm), snapshot).map(str::to_owned);
        Ok((tree, name.ok_or_else(|| snapshot.map_or(VolumeError::NoDisk(which.file(vm)), VolumeError::NoSnapshot))?))
    }

    /// A file with all data of `source`, which depends on no other file.
    pub(super) async fn copy_of(&self, vm: VmId, source: &Source, size: u64) -> Result<NamedTempFile> {
        let file = self.overlay(vm, None, size).await?;
        self.tool.copy(vm, source, &self.volume(file.path().to_owned())).await?;
        Ok(file)
    }
}

#[async_trait]
impl Pool for DirPool {
    fn directory(&self) -> Option<&Self> {
        Some(self)
    }

    async fn examine(&self) -> Result<Option<Examined>> {
        on_thread(self, |Self { dir, mark, tool, .. }| {
            let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_owned();
            let read = |name: &str| files::read(&dir.join(name)).map(|found| found.map(text)).map_err(at("read", dir));
            let Some(id) = read(ID)? else { return Ok(None) };
            let room = tool.room(dir).map_err(at("look at", dir))?;
            Ok(Some(Examined { id, mark: read(mark)?.unwrap_or_default(), room, ..Examined::default() }))
        })
        .await
    }

    fn remedy(&self, id: &str) -> String {
        let dir = self.dir.display();
        format!(
            "Is the file system with {dir} mounted? Only if its disks are lost, accept it as it is: echo {id} > {}",
            quote(&self.dir.join(ID).to_string_lossy())
        )
    }

    async fn initialise(&self, id: &str) -> Result<()> {
        let id = format!("{id}\n");
        on_thread(self, move |pool @ Self { dir, .. }| {
            // Disks on a bare mount point would be hidden by the next mount. If there are some already, that is intended.
            if !pool.has_files()? {
                mounts::check(dir)?;
            }
            create_dir(dir)?;
            files::create(&dir.join(ID), id.as_bytes()).map_err(at("write", dir))
        })
        .await
    }

    async fn set_mark(&self, mark: &str) -> Result<()> {
        let line = format!("{mark}\n");
        on_thread(&self.dir.join(&self.mark), move |path| {
            files::replace(path, line.as_bytes()).map_err(at("write", path))
        })
        .await
    }

    fn mark_command(&self, mark: &str) -> String {
        format!("echo {mark} > {}", quote(&self.dir.join(&self.mark).to_string_lossy()))
    }

    async fn open(&self) -> Result<()> {
        on_thread(self, |pool @ Self { dir, share, .. }| {
            if *share.lock() == Share::All {
                names_in(dir)?
                    .iter()
                    .filter(|name| name.starts_with(UNFINISHED))
                    .try_for_each(|name| unlink(dir, name))?;
            }
            pool.find_features();
            Ok(())
        })
        .await
    }

    fn chains_snapshots(&self) -> bool {
        !self.features().reflinks
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>> {
        on_thread(self, move |pool| {
            let deleted = pool.dir.join(DELETED);
            let dirs = match area {
                Area::Live | Area::Moved(_) => vec![pool.files_in(area, VmId::default()).dir],
                Area::Deleted => {
                    names_in(&deleted)?.iter().map(|name| deleted.join(name)).filter(|dir| dir.is_dir()).collect()
                }
            };
            let mut by_vm = BTreeMap::<_, Vec<_>>::new();
            for dir in dirs {
                for (vm, name) in names_in(&dir)?.into_iter().filter_map(|name| Some((vm_files::owner(&name)?, name))) {
                    by_vm.entry(vm).or_default().push(name);
                }
            }
            let items: Result<Vec<_>> =
                by_vm.into_iter().map(|(vm, names)| pool.files_in(area, vm).items(&names)).collect();
            Ok(items?.into_iter().flatten().collect())
        })
        .await
    }

    async fn contents_in(&self, area: Area, vm: VmId) -> Result<Contents> {
        on_thread(&self.within(area, vm), move |pool| pool.contents_of(vm)).await
    }

    async fn create(&self, vm: VmId, which: &Which, origin: Origin<'_>, size: u64) -> Result<Volume> {
        let (file, parent) = match origin {
            Origin::Zeros => (self.overlay(vm, None, size).await?, None),
            Origin::Image(base) => (self.overlay(vm, Some((&base.path, base.format)), size).await?, None),
            Origin::Snapshot(of, id, part) => {
                let (tree, name) = self.find(of, part, Some(id)).await?;
                let parent = tree.parent(&name).map(str::to_owned);
                if self.features().reflinks && if of == vm { !tree.has_points() } else { parent.is_none() } {
                    (on_thread(&self.files(vm), move |files| files.reflink(&name)).await?, parent)
                } else if of == vm {
                    (self.overlay(vm, Some((&self.dir.join(&name), ImageFormat::Qcow2)), size).await?, Some(name))
                } else {
                    return self.add_copy(vm, which, &self.read(of, part, Some(id)).await?, size).await;
                }
            }
        };
        Ok(self.volume(self.install(vm, which, file, Layer { parent, unsettled: false }).await?))
    }

    async fn adapt(&self, vm: VmId, which: &Which, base: Option<&Base>, size: u64) -> Result<()> {
        let path = self.dir.join(self.find(vm, which, None).await?.1);
        let chain = self.chain(vm, path, base).await?;
        match self.size(vm, which).await? {
            have if have > size => {
                Err(VolumeError::Shrink { vm, have: ByteSize::bytes(have), wanted: ByteSize::bytes(size) })
            }
            have if have < size => self.tool.resize(vm, &chain, size).await,
            _ => Ok(()),
        }
    }

    async fn size(&self, vm: VmId, which: &Which) -> Result<u64> {
        on_thread(&self.dir.join(self.find(vm, which, None).await?.1), |path| Ok(header(path)?.virtual_size)).await
    }

    async fn check_closed(&self, vm: VmId, which: &Which) -> Result<()> {
        let (_, name) = self.find(vm, which, None).await?;
        on_thread(&self.files(vm), move |files| files.lock_closed(&name).map(drop)).await
    }

    async fn read_in(&self, area: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        let pool = self.within(area, vm);
        let (_, name) = pool.find(vm, which, snapshot).await?;
        Ok(Source::files(ImageFormat::Qcow2, pool.chain(vm, pool.dir.join(name), None).await?))
    }

    async fn changes(&self, vm: VmId, which: &Which, snapshots: [SnapshotId; 2]) -> Result<Option<Changes>> {
        Ok(self.changed_ranges(vm, which, snapshots).await?.map(|ranges| Changes { ranges, data: None }))
    }

    async fn room_to_delete(&self, vm: VmId, id: SnapshotId) -> Result<ByteSize> {
        on_thread(&self.files(vm), move |files| files.used_above(id)).await
    }

    async fn rename(&self, from: (VmId, &Which), to: (VmId, &Which)) -> Result<()> {
        self.rename_into(from, self, to).await
    }

    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()> {
        let disk = which.file(vm);
        on_thread(&self.files_in(area, vm), move |files| files.remove_disk(&disk)).await
    }

    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()> {
        on_thread(self, move |pool| {
            pool.files_in(area, vm).remove_all()?;
            remove_if_empty(&pool.files_in(if area == Area::Live { Area::Deleted } else { area }, vm).dir)
        })
        .await
    }

    async fn move_to(&self, area: Area, vm: VmId) -> Result<()> {
        on_thread(self, move |pool| {
            let deleted = pool.files_in(Area::Deleted, vm);
            match area {
                Area::Deleted | Area::Moved(_) => pool.files(vm).move_to(&pool.files_in(area, vm).dir),
                Area::Live => deleted.move_to(&pool.dir).and_then(|()| remove_if_empty(&deleted.dir)),
            }
        })
        .await?;
        if let Area::Moved(_) = area { self.point_at_parents(area, vm).await } else { Ok(()) }
    }

    async fn bring_back(&self, id: TaskId, vm: VmId) -> Result<()> {
        self.bring_files_back(id, vm).await
    }

    async fn prepare_snapshot(&self, vm: VmId, disks: &[Which]) -> Result<Vec<(PathBuf, PathBuf)>> {
        let mut pairs = Vec::new();
        for which in disks {
            pairs.push(self.cover(vm, which).await?);
        }
        Ok(pairs)
    }

    async fn snapshot(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()> {
        self.record(vm, disks, snapshot.clone()).await
    }

    async fn describe(&self, vm: VmId, _: &[Which], snapshot: &Snapshot) -> Result<()> {
        let new = snapshot.clone();
        on_thread(&self.files(vm), move |files| {
            files.change(|tree| {
                tree.snapshots.iter_mut().filter(|(old, _)| old.id == new.id).for_each(|(old, _)| old.clone_from(&new));
                Ok(())
            })
        })
        .await
    }

    async fn snapshot_sizes(&self, vm: VmId) -> Result<Vec<(SnapshotId, ByteSize)>> {
        on_thread(&self.files(vm), VmFiles::snapshot_sizes).await
    }

    async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        on_thread(&self.files(vm), move |files| {
            files.change(|tree| {
                tree.snapshots.retain(|(snapshot, _)| snapshot.id != id);
                Ok(())
            })
        })
        .await
    }

    async fn tidy(&self, vm: VmId, failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        self.next_merge(vm, failed, BTreeSet::new()).await
    }

    async fn tidy_beside_reader(&self, vm: VmId, failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        let tree = on_thread(&self.files(vm), VmFiles::tree).await?;
        let read = tree.snapshots.iter().filter(|(snapshot, _)| snapshot.kind == SnapshotKind::Temporary);
        let read = read.flat_map(|(_, parts)| parts.values()).flat_map(|top| tree.chain(top));
        self.next_merge(vm, failed, read.map(|name| self.dir.join(name)).collect()).await
    }

    async fn commit(&self, vm: VmId, top: &Path) -> Result<()> {
        let chain = self.chain(vm, top.to_owned(), None).await?;
        let stamp = on_thread(&chain[0], |top| Stamp::of(top).map_err(at("look at", top))).await?;
        self.committed.lock().insert(vm, (top.to_owned(), stamp));
        self.tool.commit(vm, &chain).await
    }

    async fn settle(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        self.finish_merges(vm, open).await
    }

    async fn pack(&self, vm: VmId, disks: &[Which], snapshots: &[Snapshot]) -> Result<Packed> {
        self.pack_files(vm, disks, snapshots).await.map(Packed::Files)
    }

    async fn unpack(&self, vm: VmId, piece: Piece, receiver: &mut Receiver<'_>) -> Result<()> {
        match piece {
            Piece::File(piece) => self.unpack_file(vm, piece, receiver).await,
            Piece::Increment(increment) => self.take_increment(vm, increment, receiver).await,
            Piece::Part(_) => Err(VolumeError::Target("its pool is a directory, and not on ZFS".to_owned())),
        }
    }

    async fn send_snapshot(
        &self,
        vm: VmId,
        of: &Snapshot,
        to: (&Holdings, &PoolName),
        sender: &mut Sender,
    ) -> Result<()> {
        self.send_increment(vm, of, to, sender).await
    }

    async fn continue_from(&self, vm: VmId, which: &Which, snapshot: SnapshotId) -> Result<Volume> {
        let path = self.dir.join(self.find(vm, which, Some(snapshot)).await?.1);
        let size = on_thread(&path, |path| header(path)).await?.virtual_size;
        self.create(vm, which, Origin::Snapshot(vm, snapshot, which), size).await
    }
}
