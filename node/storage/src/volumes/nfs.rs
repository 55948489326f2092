//! A pool of qcow2 files on an NFS server, which all nodes share. Each VM has a [directory](homes) that is named for the one node that
//! may use it, and is a [directory pool](super::dir) to that node.
//!
//! The names are remembered, so a VM that has nothing here never waits for the server.

mod fence;
mod homes;
mod proof;

use super::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::{Base, header},
    dir::{DirPool, create_dir, owner},
    error::{at, write_error},
    fence::Fence,
    pool::{Area, Changes, Contents, Examined, Item, Origin, Pool},
    tool::Tool,
    work::{Result, Source, names_in, on_thread, unlink},
};
use async_trait::async_trait;
use homes::{Home, Memory, NOTE, Shelf, TEMPLATE};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use waifud_common::{
    causes::chain,
    files::{self, Replacement, UNFINISHED},
};
use waifud_model::{
    ids::{NodeId, SnapshotId, VmId},
    size::ByteSize,
};

/// A `hard` mount waits for its server without a limit. The thread goes on afterwards, but the pool is unavailable by then.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// The directory with the copies of templates, and how long one stays that no VM has a link to.
const TEMPLATES: &str = "templates";
const UNUSED_FOR: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct NfsPool {
    export: Arc<Export>,
    importing: tokio::sync::Mutex<()>,
    /// Shared while a home gets a file from elsewhere. Until then, that home and its templates seem to be unused.
    filling: tokio::sync::RwLock<()>,
    probing: Arc<tokio::sync::Mutex<()>>,
}

/// The cluster's directory on a share, as one node sees it.
#[derive(Debug)]
struct Export {
    dir: PathBuf,
    node: NodeId,
    /// That directory as a pool, which has the id and this node's mark.
    top: DirPool,
    /// Held while the homes are listed, so that an older list never replaces a newer one. It comes before `memory`.
    listing: Mutex<()>,
    memory: Mutex<Memory>,
    proof: Mutex<proof::Part>,
}

impl Export {
    /// A home as a pool. Without one, the pool is empty and reads nothing.
    fn within(&self, home: Option<&Home>) -> DirPool {
        self.top.portable(home.map(|home| self.path(home)))
    }

    fn copy_of(&self, base: &Base) -> PathBuf {
        self.dir.join(TEMPLATES).join(base.path.file_name().unwrap_or_default())
    }

    /// Deletes the links to templates that no file stands on, and the home if nothing else is left in it.
    fn prune(&self, home: &Home) -> Result<()> {
        let dir = self.path(home);
        let names = names_in(&dir)?;
        if names.iter().all(|name| owner(name).is_none()) && self.homes(home.vm).len() == 1 {
            return self.discard(home);
        }
        let mut unused = Vec::from_iter(names.iter().filter(|name| name.starts_with(TEMPLATE)));
        for disk in names.iter().filter(|name| owner(name).is_some() && !name.ends_with(".json")) {
            // A damaged file has its own message, and may need any of them.
            let Ok(header) = header(&dir.join(disk)) else { return Ok(()) };
            unused.retain(|name| header.backing.as_ref() != Some(*name));
        }
        unused.into_iter().try_for_each(|name| unlink(&dir, name))
    }

    fn move_to(&self, area: Area, old: &Home) -> Result<()> {
        if old.shelf == homes::LIVE {
            self.discard_before(old)?;
        }
        let files = self.within(Some(old)).files(old.vm);
        files.check_closed()?;
        let new = self.provide(area, old.vm)?;
        [TEMPLATE, NOTE].iter().try_for_each(|beginning| self.link(old, &new, beginning))?;
        files.move_to(&self.path(&new))?;
        self.discard(old)
    }

    fn sweep(&self) -> Result<()> {
        let all = Vec::from_iter(self.memory.lock().homes.values().flatten().cloned());
        all.iter().filter(|home| home.shelf == Shelf::Trash).try_for_each(|home| self.discard(home))?;
        let dir = self.dir.join(TEMPLATES);
        for name in names_in(&dir)? {
            let Some(copy) = files::if_exists(dir.join(&name).metadata()).map_err(at("look at", &dir))? else {
                continue;
            };
            let linked = UNIX_EPOCH + Duration::from_secs(copy.ctime().unsigned_abs());
            if copy.nlink() == 1 && linked.elapsed().is_ok_and(|unused| unused > UNUSED_FOR) {
                unlink(&dir, &name)?;
            }
        }
        Ok(())
    }
}

impl NfsPool {
    pub(super) fn new(dir: PathBuf, node: NodeId, tool: Arc<dyn Tool>) -> Self {
        let top = DirPool::new(dir.clone(), dir.join(TEMPLATES), tool).with_mark_of(node);
        let (listing, memory, proof, importing, filling, probing) = Default::default();
        Self { export: Arc::new(Export { dir, node, top, listing, memory, proof }), importing, filling, probing }
    }

    async fn in_time<T: Send + 'static>(&self, work: impl FnOnce(&Export) -> Result<T> + Send + 'static) -> Result<T> {
        let work = on_thread(&self.export, |export| work(export));
        let silent = |_| Err(at("reach", &self.export.dir)(io::ErrorKind::TimedOut.into()));
        tokio::time::timeout(ANSWERS_WITHIN, work).await.unwrap_or_else(silent)
    }

    /// The same, after the threads that earlier callers have left at work on this VM.
    async fn in_turn(&self, vm: VmId, work: impl FnOnce(&Export) -> Result<()> + Send + 'static) -> Result<()> {
        self.in_time(move |export| {
            let files = export.top.files(vm);
            let _turn = files.turn.lock();
            work(export)
        })
        .await
    }

    async fn prune(&self, home: Home) -> Result<()> {
        let Ok(_alone) = self.filling.try_write() else { return Ok(()) };
        self.in_time(move |export| export.prune(&home)).await
    }

    /// For reading, which the source of a move still does after it has lent its files.
    fn readable(&self, area: Area, vm: VmId) -> DirPool {
        self.export.within(self.export.own(area, vm).as_ref())
    }

    fn writable(&self, area: Area, vm: VmId) -> DirPool {
        self.export.within(self.export.held(area, vm).as_ref())
    }
}

#[async_trait]
impl Pool for NfsPool {
    fn shared(&self) -> Option<&dyn Fence> {
        Some(self)
    }

    async fn close(&self) -> Result<()> {
        self.in_time(|export| {
            *export.proof.lock() = proof::Part::Ended;
            Ok(())
        })
        .await
    }

    async fn examine(&self) -> Result<Option<Examined>> {
        let Some(found) = self.export.top.examine().await? else { return Ok(None) };
        on_thread(&self.export, move |export| {
            export.list()?;
            // A full pool must be usable, so that disks can be deleted.
            let proof = export.prove();
            let warning = proof.as_ref().err().map(|error| chain(error));
            Ok(Some(Examined { is_unproven: !proof.unwrap_or(false), warning, ..found }))
        })
        .await
    }

    fn examine_every(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn remedy(&self, id: &str) -> String {
        self.export.top.remedy(id)
    }

    async fn initialise(&self, id: &str) -> Result<()> {
        self.export.top.initialise(id).await
    }

    async fn set_mark(&self, mark: &str) -> Result<()> {
        self.export.top.set_mark(mark).await
    }

    fn mark_command(&self, mark: &str) -> String {
        self.export.top.mark_command(mark)
    }

    async fn open(&self) -> Result<()> {
        self.in_time(|export| {
            export.top.find_features();
            let all = Vec::from_iter(export.memory.lock().homes.values().flatten().cloned());
            for dir in all.iter().filter(|home| home.node == export.node).map(|home| export.path(home)) {
                names_in(&dir)?
                    .iter()
                    .filter(|name| name.starts_with(UNFINISHED))
                    .try_for_each(|name| unlink(&dir, name))?;
            }
            Ok(())
        })
        .await
    }

    fn chains_snapshots(&self) -> bool {
        self.export.top.chains_snapshots()
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>> {
        let vms = Vec::from_iter(self.export.memory.lock().homes.keys().copied());
        let homes = Vec::from_iter(vms.into_iter().filter_map(|vm| self.export.held(area, vm)));
        if homes.is_empty() {
            return Ok(Vec::new());
        }
        self.in_time(move |export| {
            let mut items = Vec::new();
            for home in &homes {
                let files = export.within(Some(home)).files(home.vm);
                items.extend(files.items(&files.names()?)?);
            }
            Ok(items)
        })
        .await
    }

    async fn contents_in(&self, area: Area, vm: VmId) -> Result<Contents> {
        self.readable(area, vm).contents(vm).await
    }

    /// Any node's copy of a template serves all nodes.
    async fn import(&self, vm: VmId, base: &Base, check: &(dyn Fn(ByteSize) -> Result<()> + Sync)) -> Result<()> {
        let _turn = self.importing.lock().await;
        let paths = (base.path.clone(), self.export.copy_of(base));
        if on_thread(&paths.1, |copy| copy.try_exists().map_err(at("look at", copy))).await? {
            return Ok(());
        }
        check(ByteSize::bytes(base.path.metadata().map_or(base.size, |file| file.len())))?;
        let dir = self.export.dir.join(TEMPLATES);
        on_thread(&paths, move |(image, copy)| {
            create_dir(&dir)?;
            let write = || {
                let mut new = Replacement::begin(copy)?;
                io::copy(&mut io::BufReader::with_capacity(1 << 20, File::open(image)?), &mut new)?;
                new.finish()
            };
            write().map_err(write_error(vm, &dir))
        })
        .await
    }

    async fn create(&self, vm: VmId, which: &Which, origin: Origin<'_>, size: u64) -> Result<Volume> {
        let _filling = self.filling.read().await;
        let home = self.in_time(move |export| export.provide(Area::Live, vm)).await?;
        let pool = self.export.within(Some(&home));
        match origin {
            Origin::Image(base) => {
                let name = format!("{TEMPLATE}{}", base.path.file_name().unwrap_or_default().display());
                let paths = (self.export.copy_of(base), self.export.path(&home).join(name));
                let link = |(copy, link): &(PathBuf, PathBuf)| match fs::hard_link(copy, link) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(at("link", copy)(error)),
                    _ => Ok(()),
                };
                on_thread(&paths, link).await?;
                pool.create(vm, which, Origin::Image(&Base { path: paths.1, ..*base }), size).await
            }
            Origin::Snapshot(of, id, part) if of != vm => {
                pool.add_copy(vm, which, &self.read(of, part, Some(id)).await?, size).await
            }
            _ => pool.create(vm, which, origin, size).await,
        }
    }

    async fn adapt(&self, vm: VmId, which: &Which, _: Option<&Base>, size: u64) -> Result<()> {
        self.writable(Area::Live, vm).adapt(vm, which, None, size).await
    }

    async fn size(&self, vm: VmId, which: &Which) -> Result<u64> {
        self.readable(Area::Live, vm).size(vm, which).await
    }

    async fn check_closed(&self, vm: VmId, which: &Which) -> Result<()> {
        self.readable(Area::Live, vm).check_closed(vm, which).await
    }

    async fn read_in(&self, area: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        self.readable(area, vm).read(vm, which, snapshot).await
    }

    async fn changes(&self, vm: VmId, which: &Which, snapshots: [SnapshotId; 2]) -> Result<Option<Changes>> {
        self.readable(Area::Live, vm).changes(vm, which, snapshots).await
    }

    async fn room_to_delete(&self, vm: VmId, id: SnapshotId) -> Result<ByteSize> {
        self.readable(Area::Live, vm).room_to_delete(vm, id).await
    }

    async fn rename(&self, from: (VmId, &Which), to: (VmId, &Which)) -> Result<()> {
        let filling = self.filling.read().await;
        let old = self.export.held(Area::Live, from.0).ok_or_else(|| VolumeError::NoDisk(from.1.file(from.0)))?;
        let (source, to_vm) = (self.export.within(Some(&old)), to.0);
        let provide = move |export: &Export| {
            let new = export.provide(Area::Live, to_vm)?;
            export.link(&old, &new, TEMPLATE).map(|()| export.within(Some(&new)))
        };
        source.rename_into(from, &self.in_time(provide).await?, to).await?;
        drop(filling);
        // No later job would clear up after a disk that has no VM.
        self.remove(Area::Live, from.0, from.1).await
    }

    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()> {
        let Some(home) = self.export.held(area, vm) else { return Ok(()) };
        self.export.within(Some(&home)).remove(Area::Live, vm, which).await?;
        self.prune(home).await
    }

    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()> {
        let Some(home) = self.export.held(area, vm) else { return Ok(()) };
        on_thread(&self.export, move |export| {
            export.within(Some(&home)).files(vm).check_closed()?;
            if area == Area::Live {
                export.discard_before(&home)?;
            }
            export.discard(&home)
        })
        .await
    }

    async fn move_to(&self, area: Area, vm: VmId) -> Result<()> {
        let from = if area == Area::Live { Area::Deleted } else { Area::Live };
        match (self.export.held(from, vm), self.export.own(from, vm), area) {
            (Some(home), ..) => on_thread(&self.export, move |export| export.move_to(area, &home)).await,
            // The VM has left with the home that was lent. The target may have deleted this one already.
            (None, Some(_), Area::Moved(_)) => {
                let discard = move |export: &Export| {
                    export.list()?;
                    let left = export.own(from, vm).filter(|_| export.held(from, vm).is_none());
                    left.map_or(Ok(()), |home| export.discard(&home))
                };
                self.in_time(discard).await
            }
            _ => Ok(()),
        }
    }

    async fn prepare_snapshot(&self, vm: VmId, disks: &[Which]) -> Result<Vec<(PathBuf, PathBuf)>> {
        self.writable(Area::Live, vm).prepare_snapshot(vm, disks).await
    }

    async fn snapshot(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()> {
        self.writable(Area::Live, vm).snapshot(vm, disks, snapshot).await
    }

    async fn describe(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()> {
        self.writable(Area::Live, vm).describe(vm, disks, snapshot).await
    }

    async fn snapshot_sizes(&self, vm: VmId) -> Result<Vec<(SnapshotId, ByteSize)>> {
        self.readable(Area::Live, vm).snapshot_sizes(vm).await
    }

    async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        self.writable(Area::Live, vm).delete_snapshot(vm, id).await?;
        self.set_note(vm, &id.to_string(), None).await
    }

    async fn tidy(&self, vm: VmId, failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        let Some(home) = self.export.held(Area::Live, vm) else { return Ok(None) };
        let merge = self.export.within(Some(&home)).tidy(vm, failed).await?;
        self.prune(home).await.map(|()| merge)
    }

    async fn tidy_beside_reader(&self, vm: VmId, failed: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        self.writable(Area::Live, vm).tidy_beside_reader(vm, failed).await
    }

    async fn commit(&self, vm: VmId, top: &Path) -> Result<()> {
        self.writable(Area::Live, vm).commit(vm, top).await
    }

    async fn settle(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        self.writable(Area::Live, vm).settle(vm, open).await
    }

    async fn sweep(&self) -> Result<Vec<String>> {
        self.in_time(Export::sweep).await.map(|()| Vec::new())
    }
}
