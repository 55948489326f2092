//! Names, creates and destroys the datasets of a pool.
//!
//! ```text
//!   waifud/images/<image>@base            a template version, which root disks are cloned from
//!   waifud/vms/<vm>/root.<life>           a root disk; @<id> is its part of a snapshot
//!   waifud/vms/<vm>/data-<name>.<born>    a data disk
//!   waifud/vms/<vm>/old.<hex>             a deleted disk that snapshots or clones still need
//!   waifud/deleted/<vm>                   a VM whose deletion can be undone
//!   waifud/moved/<id>                     what a move to another node has left behind
//!   waifud/trash/<hex>                    a deleted VM or image, destroyed after its last clone
//! ```
//!
//! Nothing is destroyed recursively, so datasets and snapshots of other programs stay, with those that they depend on.

use super::{
    ZfsPool,
    tool::{CLUSTER, DISK, Dataset, VM, if_exists, list, wait_for_device, zfs},
};
use crate::volumes::{
    VolumeError, Which,
    base::Base,
    pool::Area,
    work::{Result, Source, crash_point, unique},
};
use waifud_model::{
    ids::{SnapshotId, VmId},
    size::ByteSize,
    storage::ZFS_BLOCK,
};

pub(super) const IMAGES: &str = "images";
pub(super) const VMS: &str = "vms";
pub(super) const DELETED: &str = "deleted";
pub(super) const MOVED: &str = "moved";
pub(super) const TRASH: &str = "trash";
pub(super) const OLD: &str = "old.";

/// What a new volume contains.
#[derive(Debug, Clone, Copy)]
pub(super) enum Start<'a> {
    /// So many zeros.
    Zeros(u64),
    /// The data of this snapshot, with its size.
    Clone(&'a str),
}

/// Runs a command that changes something of a VM.
pub(super) async fn change(vm: VmId, arguments: &[&str]) -> Result<()> {
    crash_point(vm)?;
    zfs(arguments).await.map(drop)
}

impl Dataset {
    pub(super) fn as_disk(&self) -> Option<(VmId, Which)> {
        let (vm, which) = Which::of_file(self.disk.as_ref()?)?;
        let mut above = self.name.strip_suffix(&format!("/{}", leaf(&which)))?.rsplit('/');
        (above.next()? == vm.to_string() || above.next()? == MOVED).then_some((vm, which))
    }

    pub(super) fn part_of(&self) -> Option<SnapshotId> {
        self.name.split_once('@').filter(|_| self.snapshot.is_some() && !self.is_deferred)?.1.parse().ok()
    }
}

fn leaf(which: &Which) -> String {
    match which {
        Which::Root(life) => format!("root.{life}"),
        Which::Data(data) => format!("data-{}.{}", data.name, data.born),
    }
}

impl ZfsPool {
    pub(super) fn area(&self, area: Area) -> String {
        match area {
            Area::Live => format!("{}/{VMS}", self.root),
            Area::Deleted => format!("{}/{DELETED}", self.root),
            Area::Moved(id) => format!("{}/{MOVED}/{id}", self.root),
        }
    }

    pub(super) fn home(&self, area: Area, vm: VmId) -> String {
        if matches!(area, Area::Moved(_)) { self.area(area) } else { format!("{}/{vm}", self.area(area)) }
    }

    pub(super) fn name(&self, vm: VmId, which: &Which) -> String {
        format!("{}/{}", self.home(Area::Live, vm), leaf(which))
    }

    pub(super) fn old_name(&self, area: Area, vm: VmId) -> String {
        format!("{}/{OLD}{}", self.home(area, vm), unique())
    }

    pub(super) fn trash_name(&self) -> String {
        format!("{}/{TRASH}/{}", self.root, unique())
    }

    pub(super) fn image(&self, base: &Base) -> String {
        format!("{}/{IMAGES}/{}", self.root, base.path.file_name().unwrap_or_default().to_string_lossy())
    }

    /// Our volumes below a dataset, and their snapshots.
    pub(super) async fn ours(&self, dataset: &str) -> Result<Vec<Dataset>> {
        Ok(list(dataset).await?.into_iter().filter(|found| self.is_ours(found)).collect())
    }

    fn is_ours(&self, dataset: &Dataset) -> bool {
        dataset.cluster == self.cluster && dataset.disk.is_some() && !dataset.is_file_system
    }

    /// The volume of a disk, or its part of a snapshot.
    pub(super) async fn find(
        &self,
        area: Area,
        vm: VmId,
        which: &Which,
        snapshot: Option<SnapshotId>,
    ) -> Result<Dataset> {
        let is_it = |found: &Dataset| {
            found.disk == Some(which.file(vm))
                && found.part_of() == snapshot
                && (snapshot.is_some() || found.as_disk().is_some())
        };
        let found = self.ours(&self.home(area, vm)).await?.into_iter().find(is_it);
        found.ok_or_else(|| snapshot.map_or(VolumeError::NoDisk(which.file(vm)), VolumeError::NoSnapshot))
    }

    /// Creates a thin volume, and waits for its device.
    pub(super) async fn add_volume(&self, vm: VmId, name: &str, content: &str, start: Start<'_>) -> Result<()> {
        // Only user properties: ZFS sets those of a clone after creating it, and others then fail while udev has it open.
        let mut properties = vec![format!("{CLUSTER}={}", self.cluster), format!("{DISK}={content}")];
        properties.extend(Which::of_file(content).map(|_| format!("{VM}={vm}")));
        let options: Vec<_> = properties.iter().flat_map(|property| ["-o", property]).collect();
        let (size, block);
        let arguments = match start {
            Start::Clone(origin) => [&["clone"][..], &options, &[origin, name]].concat(),
            Start::Zeros(bytes) => {
                size = bytes.next_multiple_of(ZFS_BLOCK).to_string();
                // A clone has the block size of its origin for ever.
                block = ZFS_BLOCK.to_string();
                [&["create", "-s", "-V", &size, "-b", &block][..], &options, &[name]].concat()
            }
        };
        // With -p for the volume itself, one that exists would count as created.
        if let Some((parent, _)) = name.rsplit_once('/') {
            change(vm, &["create", "-p", "-u", parent]).await?;
        }
        change(vm, &arguments).await?;
        wait_for_device(name).await.map(drop)
    }

    /// Copies an image into a volume, unless that was done before. Its snapshot shows that the copy is complete.
    pub(super) async fn add_image(
        &self,
        vm: VmId,
        base: &Base,
        check: &(dyn Fn(ByteSize) -> Result<()> + Sync),
    ) -> Result<()> {
        let name = self.image(base);
        let snapshot = format!("{name}@base");
        let is_complete = |found: &[Dataset]| found.iter().any(|dataset| dataset.name == snapshot);
        if is_complete(&self.ours(&name).await?) {
            return Ok(());
        }
        let _turn = self.importing.lock().await;
        match self.ours(&name).await?.as_slice() {
            found if is_complete(found) => return Ok(()),
            [] => {}
            _ => self.rename_volume(vm, &name, &self.trash_name()).await?,
        }
        check(ByteSize::bytes(base.path.metadata().map_or(base.size, |file| file.len())))?;
        self.add_volume(vm, &name, "image", Start::Zeros(base.size)).await?;
        Source::files(base.format, vec![base.path.clone()]).copy_to(vm, &super::volume(&name)).await?;
        change(vm, &["snapshot", "-o", &format!("{}=base", super::tool::SNAPSHOT), &snapshot]).await
    }

    /// Renames a volume, and waits for its device.
    pub(super) async fn rename_volume(&self, vm: VmId, name: &str, to: &str) -> Result<()> {
        change(vm, &["rename", name, to]).await?;
        // Until then, a new volume with the old name would seem to have a device, which is the old one.
        wait_for_device(to).await.map(drop)
    }

    /// Destroys the deleted disks of a VM that nothing needs any more.
    pub(super) async fn destroy_old(&self, area: Area, vm: VmId, may_go: fn(&str) -> bool) -> Result<()> {
        // ZFS destroys a deferred snapshot with its last clone, which may free another volume.
        loop {
            let all = self.ours(&self.home(area, vm)).await?;
            let is_free = |old: &&Dataset| !old.is_snapshot() && !all.iter().any(|other| old.contains(other));
            let Some(old) =
                all.iter().filter(|found| found.leaf().starts_with(OLD) && may_go(&found.name)).find(is_free)
            else {
                return Ok(());
            };
            change(vm, &["destroy", &old.name]).await?;
        }
    }

    /// Destroys what it can in the trash. Returns the datasets of other programs there.
    pub(super) async fn empty_trash(&self) -> Result<Vec<String>> {
        let _turn = self.emptying.lock().await;
        let trash = format!("{}/{TRASH}", self.root);
        loop {
            let all = list(&trash).await?;
            let is_ours = |found: &&Dataset| match found.name.strip_prefix(&trash).map(|rest| rest.matches('/').count())
            {
                Some(1) if found.is_file_system => true,
                _ => self.is_ours(found) && (!found.is_snapshot() || found.snapshot.is_some()),
            };
            let (mut ours, foreign): (Vec<_>, Vec<_>) = all.iter().skip(1).partition(is_ours);
            ours.retain(|found| !found.is_deferred && !all.iter().any(|other| found.contains(other)));
            if ours.is_empty() {
                let foreign = foreign.into_iter().filter(|found| !found.name.starts_with(&format!("{trash}@")));
                return Ok(foreign.map(|found| found.name.clone()).collect());
            }
            for found in ours {
                let options = if found.is_snapshot() { &["destroy", "-d"][..] } else { &["destroy"] };
                if_exists(zfs(&[options, &[&found.name]].concat()).await)?;
            }
        }
    }
}
