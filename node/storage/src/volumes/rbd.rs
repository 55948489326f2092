//! A pool of RBD images on Ceph, which all nodes share. Each image is named for the one node that may use it, so to the rest
//! of this crate it is a pool of that node. As on ZFS, a restored disk is a clone of its snapshot.

mod client;
pub mod fake;
mod fence;
mod health;
mod images;
mod names;
mod removal;
mod servers;
#[cfg(test)]
mod simulation;
mod watchers;

pub use client::{CephAccess, Remote, is_on_ceph};
pub use health::MissingRight;
pub use names::ceph_path;
pub use watchers::Danger;

use super::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::Base,
    fence::Fence,
    pool::{Area, Changes, Contents, Examined, Item, Origin, Pool},
    work::{Result, Source, names_in, on_thread, unique},
};
use async_trait::async_trait;
use client::{Client, Programs, if_exists};
use futures::future::try_join_all;
use images::{Memory, OURS, part_name};
use names::{Image, LIVE, Shelf, content_of};
use parking_lot::Mutex;
use std::{collections::BTreeMap, path::PathBuf, slice, sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_model::{
    ids::{NodeId, SnapshotId, VmId},
    name::PoolName,
    size::ByteSize,
    template::ImageFormat,
};

/// The object with the pool's id and name. Nodes append theirs, and the first line counts.
const ID: &str = "waifud-id";
/// The snapshot of a template.
const BASE: &str = "waifud-base";
/// `ceph` takes a quarter of a CPU second.
const ROOM_EVERY: Duration = Duration::from_mins(1);
/// How many images a sweep measures.
const MEASURED: usize = 50;

#[derive(Debug)]
pub(super) struct RbdPool {
    name: PoolName,
    /// Ceph's name for it.
    pool: String,
    access: CephAccess,
    node: NodeId,
    templates: PathBuf,
    client: Arc<dyn Client>,
    memory: Mutex<Memory>,
    examined: Mutex<Option<(Instant, Examined)>>,
    listing: tokio::sync::Mutex<()>,
    importing: tokio::sync::Mutex<()>,
    /// A sweep empties it only while nothing else works on its images.
    trash: tokio::sync::RwLock<()>,
}

impl RbdPool {
    pub(super) fn new(name: PoolName, pool: &str, access: CephAccess, node: NodeId, templates: PathBuf) -> Self {
        Self {
            name,
            pool: pool.to_owned(),
            client: Arc::new(Programs::new(pool.to_owned(), access.clone())),
            access,
            node,
            templates,
            memory: Mutex::default(),
            examined: Mutex::default(),
            listing: Default::default(),
            importing: Default::default(),
            trash: Default::default(),
        }
    }

    /// Talks to this fake, and runs none of Ceph's programs.
    pub(super) fn on_fake(self, ceph: fake::FakeCeph) -> Self {
        Self { client: Arc::new(ceph), ..self }
    }

    fn spec(&self, image: &impl std::fmt::Display) -> String {
        format!("{}/{image}", self.pool)
    }

    /// The object that says which machine is this node.
    fn mark(&self) -> String {
        format!("waifud-owner-{}", self.node)
    }

    fn volume(&self, image: &Image) -> Volume {
        let remote = Remote { image: self.spec(image), access: self.access.clone() };
        Volume { path: ceph_path(&remote.image), format: ImageFormat::Raw, cached: false, remote: Some(remote.into()) }
    }

    /// Reads how much space the images of a VM take, which [`Pool::inventory`] never does.
    pub(super) async fn measure(&self, vm: VmId) -> Result<()> {
        try_join_all(self.own(LIVE, Some(vm)).await?.iter().map(|image| self.measure_one(image))).await.map(drop)
    }

    async fn template(&self, base: &Base) -> Result<Option<Image>> {
        let found = self.on_shelf(Shelf::Template, None).await?;
        Ok(found.into_iter().find(|image| base.path.ends_with(&image.content)))
    }

    async fn grow(&self, vm: VmId, image: &Image, size: u64) -> Result<()> {
        match self.size_of(&image.to_string()).await? {
            have if have < size => {
                self.change(vm, &["resize", "--no-progress", &format!("--size={size}B"), &image.to_string()]).await
            }
            have if have > size => {
                Err(VolumeError::Shrink { vm, have: ByteSize::bytes(have), wanted: ByteSize::bytes(size) })
            }
            _ => Ok(()),
        }
    }

    async fn set_description(&self, vm: VmId, image: &Image, snapshot: &Snapshot, parts: usize) -> Result<()> {
        let description = serde_json::json!([snapshot, parts]).to_string();
        self.change(vm, &["image-meta", "set", &image.to_string(), &part_name(snapshot.id), &description]).await
    }
}

#[async_trait]
impl Pool for RbdPool {
    fn shared(&self) -> Option<&dyn Fence> {
        Some(self)
    }

    fn ceph(&self) -> Option<&RbdPool> {
        Some(self)
    }

    async fn examine(&self) -> Result<Option<Examined>> {
        let known = self.examined.lock().take().filter(|(at, found)| at.elapsed() < ROOM_EVERY && !found.is_stuck);
        self.list().await?;
        let (at, found) = match known {
            Some(known) => known,
            None => {
                let command = ["rados", "get", ID, "-"];
                let Some(text) = if_exists(self.text(&command).await)? else { return Ok(None) };
                let [id, name, ..] = text.split_whitespace().collect::<Vec<_>>()[..] else { return Ok(None) };
                // Snapshots name their pools.
                if name != self.name.as_str() {
                    let why = format!("other nodes call it {name}; give it that name in this node's configuration");
                    return Err(VolumeError::Unusable { path: self.pool.clone().into(), why });
                }
                let mark = if_exists(self.text(&["rados", "get", &self.mark(), "-"]).await)?.unwrap_or_default();
                (Instant::now(), Examined { id: id.to_owned(), mark: mark.trim().to_owned(), ..self.health().await? })
            }
        };
        *self.examined.lock() = Some((at, found.clone()));
        Ok(Some(found))
    }

    /// A node learns from the names that it was replaced.
    fn examine_every(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn remedy(&self, id: &str) -> String {
        let Self { name, pool, .. } = self;
        format!(
            "Is this the right Ceph? Only if its disks are lost, begin again, as Ceph's administrator: \
             echo {id} {name} | rados -p {pool} put {ID} -"
        )
    }

    async fn initialise(&self, id: &str) -> Result<()> {
        self.client.run(&["rados", "append", ID, "-"], format!("{id} {}\n", self.name).as_bytes()).await.map(drop)
    }

    async fn set_mark(&self, mark: &str) -> Result<()> {
        self.client.run(&["rados", "put", &self.mark(), "-"], mark.as_bytes()).await?;
        self.examined.lock().iter_mut().for_each(|(_, found)| mark.clone_into(&mut found.mark));
        Ok(())
    }

    fn mark_command(&self, mark: &str) -> String {
        let CephAccess { user, config, keyring } = &self.access;
        let login = format!("--id {user} --conf {} --keyring {}", config.display(), keyring.display());
        format!("echo {mark} | rados {login} -p {} put {} -", self.pool, self.mark())
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>> {
        let (images, mut items) = (self.own(Shelf::Of(area), None).await?, BTreeMap::new());
        let memory = self.memory.lock();
        for image in images {
            let Some((vm, _)) = image.origin() else { continue };
            let (which, path) = (image.disk(), format!("rbd:{}", self.spec(&image)).into());
            let new = Item { vm, which: which.clone(), path, used: ByteSize::ZERO, changed_at: image.at };
            let item = items.entry((vm, which)).or_insert(new);
            item.used = item.used + memory.used.get(&image.content).map_or(ByteSize::ZERO, |(_, used)| *used);
        }
        Ok(items.into_values().collect())
    }

    async fn contents_in(&self, area: Area, vm: VmId) -> Result<Contents> {
        let (images, parts): (Vec<_>, Vec<_>) = self.with_parts(area, vm).await?.into_iter().unzip();
        let mut snapshots = BTreeMap::new();
        for (snapshot, all) in parts.into_iter().flatten().filter_map(|part| part.of) {
            snapshots.entry(snapshot.id).or_insert((snapshot, all, 0)).2 += 1;
        }
        let judged = snapshots.into_values().map(|(one, all, parts)| Snapshot { incomplete: parts < all, ..one });
        let disks = images.iter().filter_map(|image| Some((image.disk()?, self.volume(image)))).collect();
        Ok(Contents { disks, snapshots: judged.collect(), ..Contents::default() })
    }

    /// Any node's copy of a template serves all nodes.
    async fn import(&self, vm: VmId, base: &Base, check: &(dyn Fn(ByteSize) -> Result<()> + Sync)) -> Result<()> {
        self.list().await?;
        if self.template(base).await?.is_some() {
            return Ok(());
        }
        let _turn = (self.importing.lock().await, self.trash.read().await);
        if self.template(base).await?.is_some() {
            return Ok(());
        }
        check(ByteSize::bytes(base.path.metadata().map_or(base.size, |file| file.len())))?;
        let content = base.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let image = Image::new(Shelf::Trash, content, 0, self.node);
        self.add_empty(vm, &image, base.size.next_multiple_of(512)).await?;
        Source::files(base.format, vec![base.path.clone()]).copy_to(vm, &self.volume(&image)).await?;
        self.change(vm, &["snap", "create", "--no-progress", &format!("{image}@{BASE}")]).await?;
        self.give_name(vm, &image, &image.on(Shelf::Template)).await
    }

    async fn create(&self, vm: VmId, which: &Which, origin: Origin<'_>, size: u64) -> Result<Volume> {
        let image = self.new_name(vm, content_of(vm, which)).await?;
        let origin = match origin {
            Origin::Zeros => return self.add_empty(vm, &image, size).await.map(|()| self.volume(&image)),
            Origin::Image(base) => match self.template(base).await? {
                Some(template) => format!("{template}@{BASE}"),
                None => return Err(VolumeError::NoDisk(base.path.display().to_string())),
            },
            Origin::Snapshot(of, id, part) => self.find_part(Area::Live, of, part, id).await?,
        };
        self.add_clone(vm, &origin, &image).await?;
        // After a crash at this point, `adapt` grows it.
        self.grow(vm, &image, size).await.map(|()| self.volume(&image))
    }

    async fn adapt(&self, vm: VmId, which: &Which, _: Option<&Base>, size: u64) -> Result<()> {
        self.list().await?;
        self.grow(vm, &self.held(self.find(vm, which).await?)?, size).await
    }

    async fn size(&self, vm: VmId, which: &Which) -> Result<u64> {
        self.size_of(&self.find(vm, which).await?.to_string()).await
    }

    async fn check_closed(&self, vm: VmId, which: &Which) -> Result<()> {
        if self.watchers(&self.find(vm, which).await?).await?.is_empty() {
            Ok(())
        } else {
            Err(VolumeError::InUse { vm })
        }
    }

    async fn read_in(&self, area: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        let name = match snapshot {
            Some(id) => self.find_part(area, vm, which, id).await?,
            None => self.find_in(area, vm, which).await?.to_string(),
        };
        // QEMU takes all of a thin clone for data.
        let data = Some(self.diff(&[&name]).await?);
        let remote = Some(Remote { image: self.spec(&name), access: self.access.clone() }.into());
        let path = format!("rbd:{}", self.spec(&content_of(vm, which))).into();
        Ok(Source { remote, data, ..Source::files(ImageFormat::Raw, vec![path]) })
    }

    async fn changes(&self, vm: VmId, which: &Which, [old, new]: [SnapshotId; 2]) -> Result<Option<Changes>> {
        let old = self.find_part(Area::Live, vm, which, old).await?;
        let new = self.find_part(Area::Live, vm, which, new).await?;
        match old.split_once('@').filter(|(image, _)| new.starts_with(&format!("{image}@"))) {
            Some((_, old)) => Ok(Some(Changes { ranges: self.diff(&["--from-snap", old, &new]).await?, data: None })),
            None => Ok(None),
        }
    }

    async fn rename(&self, (vm, which): (VmId, &Which), (to_vm, to): (VmId, &Which)) -> Result<()> {
        let (image, new) =
            (self.held(self.find(vm, which).await?)?, self.new_name(to_vm, content_of(to_vm, to)).await?);
        self.check_no_twin(vm, slice::from_ref(&image)).await?;
        if self.parts(vm, &image).await?.iter().all(|part| part.of.is_none()) {
            self.give_name(vm, &image, &new).await?;
            self.list().await?;
        } else {
            // Snapshots would move with the image, so the disk continues in a clone.
            let origin = format!("{image}@{OURS}renamed-{}", unique());
            self.change(vm, &["snap", "create", "--no-progress", &origin]).await?;
            self.add_clone(to_vm, &origin, &new).await?;
            self.retire(vm, &image).await?;
        }
        self.measure_one(&new).await
    }

    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()> {
        for image in self.own(Shelf::Of(area), Some(vm)).await?.iter().filter(|one| one.disk().as_ref() == Some(which))
        {
            self.check_no_twin(vm, slice::from_ref(image)).await?;
            if self.is_stuck() && self.parts(vm, image).await?.is_empty() {
                self.discard(vm, slice::from_ref(image)).await?;
            } else {
                self.retire(vm, image).await?;
            }
        }
        self.discard_retired(Shelf::Of(area), vm).await
    }

    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()> {
        let mut images = self.own(Shelf::Of(area), Some(vm)).await?;
        self.check_no_twin(vm, &images).await?;
        // While the VM has a disk, an interrupted deletion is continued.
        images.sort_by_key(|image| image.disk().is_some());
        self.discard(vm, &images).await
    }

    async fn move_to(&self, area: Area, vm: VmId) -> Result<()> {
        let from = if area == Area::Live { Area::Deleted } else { Area::Live };
        let mut images = self.own(Shelf::Of(from), Some(vm)).await?;
        self.check_no_twin(vm, &images).await?;
        images.sort_by_key(|image| image.disk().is_some());
        for image in images {
            let moved = image.on(Shelf::Of(area));
            self.give_name(vm, &image, &moved).await?;
            self.measure_one(&moved).await?;
        }
        Ok(())
    }

    /// Ceph takes the parts one by one, so a guest with several must be paused.
    async fn snapshot(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()> {
        let images = try_join_all(disks.iter().map(async |which| self.held(self.find(vm, which).await?))).await?;
        let take = async |image: &Image| {
            self.set_description(vm, image, snapshot, disks.len()).await?;
            self.change(vm, &["snap", "create", "--no-progress", &format!("{image}@{}", part_name(snapshot.id))]).await
        };
        try_join_all(images.iter().map(take)).await.map(drop)
    }

    async fn describe(&self, vm: VmId, _: &[Which], snapshot: &Snapshot) -> Result<()> {
        let images = self.with_part(Area::Live, vm, snapshot.id).await?;
        for image in &images {
            self.set_description(vm, &self.held(image.clone())?, snapshot, images.len()).await?;
        }
        Ok(())
    }

    async fn snapshot_sizes(&self, vm: VmId) -> Result<Vec<(SnapshotId, ByteSize)>> {
        let mut sizes = Vec::new();
        for (image, parts) in self.with_parts(Area::Live, vm).await? {
            let usage = self.usage(&image).await?;
            let size = |name: &String| usage.iter().find(|used| used.snapshot == *name).map(|used| used.used_size);
            sizes.extend(parts.iter().filter_map(|part| Some((part.of.as_ref()?.0.id, size(&part.name)?))));
        }
        Ok(sizes)
    }

    async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        for image in self.with_part(Area::Live, vm, id).await? {
            let (image, name) = (self.held(image)?.to_string(), part_name(id));
            self.change(vm, &["snap", "rm", "--no-progress", &format!("{image}@{name}")]).await?;
            // What is left of it then goes with the VM.
            if !self.is_stuck() {
                self.change(vm, &["image-meta", "remove", &image, &name]).await?;
                self.set_note(vm, &id.to_string(), None).await?;
            }
        }
        Ok(())
    }

    async fn tidy(&self, vm: VmId, _: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        self.discard_retired(LIVE, vm).await.map(|()| None)
    }

    /// A node's copy of a template goes when it has deleted the template. Its clones keep what they need.
    async fn sweep(&self) -> Result<Vec<String>> {
        let mut foreign = Vec::new();
        if let Ok(_alone) = self.trash.try_write() {
            self.list().await?;
            let known = on_thread(&self.templates, |dir| names_in(dir)).await?;
            for copy in self.own(Shelf::Template, None).await?.iter().filter(|copy| !known.contains(&copy.content)) {
                self.text(&["rbd", "rename", &copy.to_string(), &copy.on(Shelf::Trash).to_string()]).await?;
            }
            self.list().await?;
            for image in self.own(Shelf::Trash, None).await? {
                foreign.extend(self.destroy(&image).await?);
            }
        }
        let mut images = [self.own(LIVE, None).await?, self.own(Shelf::Of(Area::Deleted), None).await?].concat();
        images.sort_by_cached_key(|image| self.memory.lock().used.get(&image.content).map(|(at, _)| *at));
        for image in images.iter().take(MEASURED) {
            self.measure_one(image).await?;
        }
        Ok(foreign)
    }
}
