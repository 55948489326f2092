//! A pool of thin ZFS volumes. A restored disk is a clone of its snapshot, because a rollback would destroy newer snapshots.

mod changes;
mod datasets;
mod streams;
mod tool;

pub(super) use streams::Part;

use super::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::Base,
    pool::{Area, Changes, Contents, Examined, Item, Origin, Pool},
    shipment::{Holdings, Packed, Piece, Receiver, Sender},
    work::{Result, Source, names_in, on_thread, unique},
};
use crate::room::Room;
use async_trait::async_trait;
use datasets::{DELETED, IMAGES, MOVED, Start, TRASH, VMS, change};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
use tokio::sync::{Mutex, OnceCell};
use tool::{SNAPSHOT, device, unexpected, wait_for_device, zfs};
use waifud_model::{
    ids::{ClusterId, SnapshotId, TaskId, VmId},
    name::PoolName,
    size::ByteSize,
    storage::ZFS_BLOCK,
    template::ImageFormat,
    time::Timestamp,
};

/// How the name of a clone ends through which a snapshot is read.
const READ: &str = "-read";

/// The user property with the pool's id.
const ID: &str = "waifud:pool";
/// The one that names its owner.
const MARK: &str = "waifud:owner";
/// The properties that all datasets inherit. With `volmode=dev`, the host does not look at a guest's partitions.
const INHERITED: &str = "-o mountpoint=none -o volmode=dev -o snapdev=hidden";
const GIB: u64 = 1 << 30;

#[derive(Debug)]
pub(super) struct ZfsPool {
    /// The dataset that contains everything.
    root: String,
    cluster: String,
    images: PathBuf,
    /// The bytes that ZFS counts for a full volume of one GiB.
    cost: OnceCell<u64>,
    importing: Mutex<()>,
    emptying: Mutex<()>,
}

fn volume(name: &str) -> Volume {
    Volume::local(device(name), ImageFormat::Raw, false)
}

async fn grow(vm: VmId, name: &str, have: u64, wanted: u64) -> Result<()> {
    let [have, wanted] = [have, wanted].map(|size| size.next_multiple_of(ZFS_BLOCK));
    if have < wanted { change(vm, &["set", &format!("volsize={wanted}"), name]).await } else { Ok(()) }
}

/// Runs a command with the description of a snapshot, and the names of all its parts in this pool.
async fn on_parts(command: &[&str], vm: VmId, names: Vec<String>, snapshot: &Snapshot) -> Result<()> {
    let description = format!("{SNAPSHOT}={}", serde_json::json!([snapshot, names.len()]));
    let words = [&description].into_iter().chain(&names).map(String::as_str);
    change(vm, &command.iter().copied().chain(words).collect::<Vec<_>>()).await
}

impl ZfsPool {
    pub(super) fn new(dataset: &str, cluster: ClusterId, images: PathBuf) -> Self {
        Self {
            root: format!("{dataset}/waifud"),
            cluster: cluster.to_string(),
            images,
            cost: OnceCell::new(),
            importing: Mutex::default(),
            emptying: Mutex::default(),
        }
    }

    fn zpool(&self) -> &str {
        self.root.split('/').next().unwrap_or_default()
    }

    /// ZFS reports space as if all blocks had 128 KiB, but on RAIDZ small ones need more parity and padding. The reservation
    /// that it proposes for a thick volume includes that (`zvol_volsize_to_reservation` in libzfs).
    async fn find_cost(&self) -> Result<u64> {
        let name = format!("{}/{}", self.root, unique());
        let plan = zfs(&["create", "-nP", "-V", &GIB.to_string(), "-b", &ZFS_BLOCK.to_string(), &name]).await?;
        let cost = plan.lines().find_map(|line| line.strip_prefix("property\trefreservation\t")?.parse().ok());
        cost.filter(|cost| *cost > 0).ok_or_else(|| unexpected(&plan))
    }
}

#[async_trait]
impl Pool for ZfsPool {
    async fn examine(&self) -> Result<Option<Examined>> {
        let Some(line) = tool::properties(&self.root, &format!("{ID},used,available,{MARK}")).await? else {
            return Ok(None);
        };
        let [id, used, free, mark] = line.split('\t').map(str::trim).collect::<Vec<_>>()[..] else {
            return Err(unexpected(&line));
        };
        if id == "-" {
            return Ok(None);
        }
        let cost = *self.cost.get_or_try_init(|| self.find_cost()).await?;
        let usable = |bytes: &str| {
            let bytes = bytes
                .parse::<u128>()
                .ok()
                .and_then(|bytes| u64::try_from(bytes * u128::from(GIB) / u128::from(cost)).ok());
            bytes.map(ByteSize::bytes).ok_or_else(|| unexpected(&line))
        };
        let room = Room { free: usable(free)?, all: usable(used)? + usable(free)? };
        let zpool = self.zpool();
        let state = std::fs::read_to_string(format!("/proc/spl/kstat/zfs/{zpool}/state"))
            .unwrap_or("of unknown health".to_owned());
        let warning =
            (state.trim() != "ONLINE").then(|| format!("{zpool} is {}; see zpool status {zpool}", state.trim()));
        Ok(Some(Examined {
            id: id.to_owned(),
            mark: mark.trim_start_matches('-').to_owned(),
            room,
            warning,
            ..Examined::default()
        }))
    }

    /// Each look starts a process. Unlike a mount point, an exported pool takes no writes in the meantime.
    fn examine_every(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn remedy(&self, id: &str) -> String {
        format!(
            "Is it imported (zpool import {})? Only if its disks are lost, begin again: zfs create {INHERITED} -o {ID}={id} {}",
            self.zpool(),
            self.root
        )
    }

    async fn initialise(&self, id: &str) -> Result<()> {
        zfs(&format!("create {INHERITED} -o {ID}={id} {}", self.root).split(' ').collect::<Vec<_>>()).await.map(drop)
    }

    async fn set_mark(&self, mark: &str) -> Result<()> {
        zfs(&["set", &format!("{MARK}={mark}"), &self.root]).await.map(drop)
    }

    fn mark_command(&self, mark: &str) -> String {
        format!("zfs set {MARK}={mark} {}", self.root)
    }

    async fn open(&self) -> Result<()> {
        // Only with compression are blocks of zeros stored as holes (zfsprops(7)). A running guest's move writes them all.
        let compression = zfs(&["get", "-H", "-o", "value,source", "compression", &self.root]).await?;
        if compression.trim_end().split_once('\t').is_some_and(|(value, source)| value == "off" && source != "local") {
            zfs(&["set", "compression=zle", &self.root]).await?;
        }
        for part in [IMAGES, VMS, DELETED, MOVED, TRASH] {
            zfs(&["create", "-p", "-u", &format!("{}/{part}", self.root)]).await?;
        }
        Ok(())
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>> {
        let mut items = BTreeMap::new();
        for dataset in self.ours(&self.area(area)).await? {
            let Some((vm, _)) = dataset.disk.as_deref().and_then(Which::of_file) else { continue };
            if dataset.is_snapshot() && dataset.part_of().is_none() {
                continue;
            }
            let which = dataset.as_disk().map(|(_, which)| which);
            let changed_at = Timestamp(dataset.created.saturating_mul(1000));
            let new = Item { vm, which: which.clone(), path: device(&dataset.name), used: ByteSize::ZERO, changed_at };
            let item = items.entry((vm, which)).or_insert(new);
            // The space of a volume includes that of its snapshots.
            if !dataset.is_snapshot() {
                item.used = item.used + ByteSize::bytes(dataset.used);
            }
        }
        Ok(items.into_values().collect())
    }

    async fn contents_in(&self, area: Area, vm: VmId) -> Result<Contents> {
        let mut found = Contents::default();
        let mut snapshots = BTreeMap::new();
        for dataset in self.ours(&self.home(area, vm)).await? {
            found.disks.extend(dataset.as_disk().map(|(_, which)| (which, volume(&dataset.name))));
            if let Some((id, text)) = dataset.part_of().zip(dataset.snapshot) {
                snapshots.entry(id).or_insert((text, 0)).1 += 1;
            }
        }
        for (text, parts) in snapshots.into_values() {
            let (snapshot, all): (Snapshot, usize) = serde_json::from_str(&text).map_err(|_| unexpected(&text))?;
            found.snapshots.push(Snapshot { incomplete: parts < all, ..snapshot });
        }
        Ok(found)
    }

    async fn import(&self, vm: VmId, base: &Base, check: &(dyn Fn(ByteSize) -> Result<()> + Sync)) -> Result<()> {
        self.add_image(vm, base, check).await
    }

    async fn create(&self, vm: VmId, which: &Which, origin: Origin<'_>, size: u64) -> Result<Volume> {
        let origin = match origin {
            Origin::Zeros => None,
            Origin::Image(base) => Some((format!("{}@base", self.image(base)), base.size)),
            Origin::Snapshot(of, id, part) => {
                self.find(Area::Live, of, part, Some(id)).await.map(|found| Some((found.name, found.size)))?
            }
        };
        let name = self.name(vm, which);
        let start = origin.as_ref().map_or(Start::Zeros(size), |(origin, _)| Start::Clone(origin));
        self.add_volume(vm, &name, &which.file(vm), start).await?;
        // After a crash at this point, `adapt` grows it.
        if let Some((_, have)) = origin {
            grow(vm, &name, have, size).await?;
        }
        Ok(volume(&name))
    }

    async fn adapt(&self, vm: VmId, which: &Which, _: Option<&Base>, size: u64) -> Result<()> {
        let found = self.find(Area::Live, vm, which, None).await?;
        let size = size.next_multiple_of(ZFS_BLOCK);
        if found.size > size {
            return Err(VolumeError::Shrink { vm, have: ByteSize::bytes(found.size), wanted: ByteSize::bytes(size) });
        }
        grow(vm, &found.name, found.size, size).await?;
        wait_for_device(&found.name).await.map(drop)
    }

    async fn size(&self, vm: VmId, which: &Which) -> Result<u64> {
        Ok(self.find(Area::Live, vm, which, None).await?.size)
    }

    async fn check_closed(&self, vm: VmId, which: &Which) -> Result<()> {
        if tool::is_open(&self.name(vm, which)).await? { Err(VolumeError::InUse { vm }) } else { Ok(()) }
    }

    async fn read_in(&self, area: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        let found = self.find(area, vm, which, snapshot).await?;
        // A snapshot has no device, so it is read through a clone that counts as deleted.
        let name = if snapshot.is_some() { self.old_name(area, vm) + READ } else { found.name.clone() };
        if snapshot.is_some() {
            self.add_volume(vm, &name, &which.file(vm), Start::Clone(&found.name)).await?;
        }
        Ok(Source::files(ImageFormat::Raw, vec![wait_for_device(&name).await?]))
    }

    async fn changes(&self, vm: VmId, which: &Which, [old, new]: [SnapshotId; 2]) -> Result<Option<Changes>> {
        let (old, new) =
            (self.find(Area::Live, vm, which, Some(old)).await?, self.find(Area::Live, vm, which, Some(new)).await?);
        if old.volume() == new.volume() { changes::between(&old, &new).await.map(Some) } else { Ok(None) }
    }

    async fn rename(&self, (vm, which): (VmId, &Which), (to_vm, to): (VmId, &Which)) -> Result<()> {
        // Snapshots would move with a renamed volume, so the disk continues in a clone.
        let found = self.find(Area::Live, vm, which, None).await?;
        let origin = format!("{}@renamed-{}", found.name, unique());
        change(vm, &["snapshot", "-o", &format!("{SNAPSHOT}=renamed"), &origin]).await?;
        let cloned = self.add_volume(to_vm, &self.name(to_vm, to), &to.file(to_vm), Start::Clone(&origin)).await;
        change(vm, &["destroy", "-d", &origin]).await?;
        cloned?;
        self.remove(Area::Live, vm, which).await
    }

    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()> {
        self.check_closed(vm, which).await?;
        match self.find(area, vm, which, None).await {
            Err(VolumeError::NoDisk(_)) => {}
            found => self.rename_volume(vm, &found?.name, &self.old_name(area, vm)).await?,
        }
        // A backup may still read its clone, which is then busy.
        self.destroy_old(area, vm, |old| !old.ends_with(READ)).await
    }

    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()> {
        if tool::if_exists(change(vm, &["rename", &self.home(area, vm), &self.trash_name()]).await)?.is_some() {
            self.empty_trash().await?;
        }
        Ok(())
    }

    async fn move_to(&self, area: Area, vm: VmId) -> Result<()> {
        let from = self.home(if area == Area::Live { Area::Deleted } else { Area::Live }, vm);
        tool::if_exists(change(vm, &["rename", &from, &self.home(area, vm)]).await).map(drop)
    }

    async fn bring_back(&self, id: TaskId, vm: VmId) -> Result<()> {
        let rename = ["rename", &self.home(Area::Moved(id), vm), &self.home(Area::Live, vm)];
        tool::if_exists(change(vm, &rename).await).map(drop)
    }

    async fn snapshot(&self, vm: VmId, disks: &[Which], snapshot: &Snapshot) -> Result<()> {
        // One command takes all snapshots at the same moment (zfs-snapshot(8)).
        let names = disks.iter().map(|which| format!("{}@{}", self.name(vm, which), snapshot.id));
        on_parts(&["snapshot", "-o"], vm, names.collect(), snapshot).await
    }

    async fn describe(&self, vm: VmId, _: &[Which], snapshot: &Snapshot) -> Result<()> {
        let parts = self.ours(&self.home(Area::Live, vm)).await?.into_iter();
        let names = parts.filter(|found| found.part_of() == Some(snapshot.id)).map(|found| found.name);
        on_parts(&["set"], vm, names.collect(), snapshot).await
    }

    async fn snapshot_sizes(&self, vm: VmId) -> Result<Vec<(SnapshotId, ByteSize)>> {
        let home = self.home(Area::Live, vm);
        let listed =
            tool::if_exists(tool::zfs(&["list", "-Hpr", "-t", "snapshot", "-o", "name,written", &home]).await)?;
        let part = |line: &str| {
            let (id, written) = line.split_once('@')?.1.split_once('\t')?;
            Some((id.parse().ok()?, ByteSize::bytes(written.parse().ok()?)))
        };
        Ok(listed.unwrap_or_default().lines().filter_map(part).collect())
    }

    async fn delete_snapshot(&self, vm: VmId, id: SnapshotId) -> Result<()> {
        for part in self.ours(&self.home(Area::Live, vm)).await?.iter().filter(|found| found.part_of() == Some(id)) {
            change(vm, &["destroy", "-d", &part.name]).await?;
        }
        Ok(())
    }

    async fn tidy(&self, vm: VmId, _: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        self.abort_streams(vm).await?;
        self.destroy_old(Area::Live, vm, |_| true).await.map(|()| None)
    }

    async fn pack(&self, vm: VmId, disks: &[Which], snapshots: &[Snapshot]) -> Result<Packed> {
        self.parts(vm, disks, snapshots).await.map(Packed::Parts)
    }

    async fn unpack(&self, vm: VmId, piece: Piece, receiver: &mut Receiver<'_>) -> Result<()> {
        let Piece::Part(part) = piece else { return Err(VolumeError::Target("its pool is on ZFS".to_owned())) };
        self.receive(vm, *part, receiver).await
    }

    async fn send_snapshot(
        &self,
        vm: VmId,
        of: &Snapshot,
        to: (&Holdings, &PoolName),
        sender: &mut Sender,
    ) -> Result<()> {
        for part in self.increments(vm, of, to).await? {
            part.send(to.1, sender).await?;
        }
        Ok(())
    }

    /// A clone would keep the old blocks for as long as the VM lives, so the volume itself becomes the disk.
    async fn continue_from(&self, vm: VmId, which: &Which, snapshot: SnapshotId) -> Result<Volume> {
        let name = self.name(vm, which);
        self.rename_volume(vm, self.find(Area::Live, vm, which, Some(snapshot)).await?.volume(), &name).await?;
        Ok(volume(&name))
    }

    async fn drop_partial(&self, vm: VmId) -> Result<()> {
        self.abort_streams(vm).await
    }

    /// Volumes that arrived in part lack our properties, so this is the one recursive deletion.
    async fn abandon(&self, vm: VmId) -> Result<()> {
        tool::if_exists(change(vm, &["destroy", "-r", &self.home(Area::Live, vm)]).await).map(drop)
    }

    /// The volume of an image is only a copy, which goes when the node has deleted the image.
    async fn sweep(&self) -> Result<Vec<String>> {
        let copies = self.ours(&format!("{}/{IMAGES}", self.root)).await?;
        let images = on_thread(&self.images, |dir| names_in(dir)).await?;
        for copy in copies.iter().filter(|copy| !copy.is_snapshot() && !images.iter().any(|image| image == copy.leaf()))
        {
            zfs(&["rename", &copy.name, &self.trash_name()]).await?;
        }
        self.empty_trash().await
    }
}
