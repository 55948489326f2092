//! The disks of imported VMs, which stay where their user put them. They pass for a pool, so that they are found, moved,
//! detached and undeleted like all others.
//!
//! ```text
//!   volumes.outside/<disk>           a note with the path and the format of the disk
//!   volumes.outside/deleted/<disk>   the same for a deleted VM
//! ```
//!
//! Only these notes are ever changed here. Removing a disk forgets it, and leaves the user's file.

use super::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::{Base, header},
    deleted::DELETED,
    error::at,
    pool::{Area, Contents, Examined, Item, Origin, Pool},
    work::{Result, Source, crash_point, format_name, names_in, on_thread, unlink},
};
use crate::images::qemu_img::{Files, QemuImg};
use async_trait::async_trait;
use serde::Deserialize;
use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};
use waifud_common::{files, side_file::write_json};
use waifud_model::{
    ids::{SnapshotId, VmId},
    import::UserDisk,
    side_files,
    size::ByteSize,
    template::ImageFormat,
    time::Timestamp,
};

/// The unit of `st_blocks`, of sizes in sysfs, and of disks.
const SECTOR: u64 = 512;
/// libvirt opens no longer chains.
const CHAIN_MAX: usize = 200;

#[derive(Debug, Clone)]
pub(super) struct Outside(PathBuf);

impl Outside {
    /// The directory is beside the default pool, and is created with the first note.
    pub(super) fn new(default_pool: &Path) -> Self {
        Self(default_pool.with_added_extension("outside"))
    }

    fn dir(&self, area: Area) -> PathBuf {
        if area == Area::Live { self.0.clone() } else { self.0.join(DELETED) }
    }

    pub(super) fn add(&self, area: Area, name: &str, disk: &UserDisk) -> Result<()> {
        let dir = self.dir(area);
        write_json(&dir, name, disk).map_err(at("write", &dir))
    }

    /// The notes of one VM, or of all.
    pub(super) async fn notes(&self, area: Area, of: Option<VmId>) -> Result<Vec<(VmId, Which, UserDisk)>> {
        on_thread(&self.dir(area), move |dir| {
            let mut found = Vec::new();
            for name in names_in(dir)? {
                let Some((vm, which)) = Which::of_file(&name).filter(|(vm, _)| of.is_none_or(|of| of == *vm)) else {
                    continue;
                };
                let path = dir.join(name);
                let disk = side_files::OUTSIDE_DISK.read_json(&path).map_err(at("read", dir))?;
                found.extend(disk.map(|disk| (vm, which, disk)));
            }
            Ok(found)
        })
        .await
    }

    async fn note(&self, vm: VmId, which: &Which) -> Result<UserDisk> {
        let found = self.notes(Area::Live, Some(vm)).await?.into_iter().find(|(_, other, _)| other == which);
        found.map(|(.., disk)| disk).ok_or_else(|| VolumeError::NoDisk(which.file(vm)))
    }
}

/// None if the disk is missing, as when its file system is not mounted.
fn look_at(path: impl AsRef<Path>) -> Result<Option<Metadata>> {
    files::if_exists(fs::metadata(&path)).map_err(at("look at", path.as_ref()))
}

/// The size that a guest sees now: the user may have grown the disk. The daemon's unit may not open devices.
fn size(disk: &UserDisk) -> Result<u64> {
    let path = Path::new(&disk.path);
    let found = fs::metadata(path).map_err(at("look at", path))?;
    Ok(match (found.is_file(), disk.format) {
        (true, ImageFormat::Qcow2) => header(path)?.virtual_size,
        (true, _) => found.len().next_multiple_of(SECTOR),
        (false, ImageFormat::Qcow2) => disk.size.as_bytes(),
        (false, _) => {
            let (major, minor) = (rustix::fs::major(found.rdev()), rustix::fs::minor(found.rdev()));
            let file = PathBuf::from(format!("/sys/dev/block/{major}:{minor}/size"));
            let sectors =
                fs::read_to_string(&file).and_then(|text| text.trim().parse::<u64>().map_err(io::Error::other));
            sectors.map_err(at("read", &file))?.saturating_mul(SECTOR)
        }
    })
}

/// The backing files of a qcow2 file, the nearest first. Fails if one has no recorded format, without which libvirt does not
/// open it.
pub async fn backing_files(path: &str) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    struct Info {
        full_backing_filename: Option<String>,
        backing_filename_format: Option<String>,
    }
    let mut chain: Vec<String> = Vec::new();
    loop {
        let top = chain.last().map_or(path, String::as_str);
        let refuse = |why: String| VolumeError::Unusable { path: top.into(), why };
        let arguments = ["--force-share", "--output=json", "-f", format_name(ImageFormat::Qcow2), top];
        let answer =
            QemuImg::default().succeed("info", &arguments, Files { read: &[Path::new(top)], write: &[] }).await?;
        let info: Info = serde_json::from_slice(&answer).map_err(|error| refuse(error.to_string()))?;
        let Some(below) = info.full_backing_filename else { return Ok(chain) };
        let Some(format) = info.backing_filename_format else {
            let remedy = "while the guest is off: qemu-img rebase -u -b BACKING -F FORMAT FILE";
            return Err(refuse(format!("it does not record the format of its backing file; {remedy}")));
        };
        if !below.starts_with('/') || chain.len() == CHAIN_MAX {
            return Err(refuse(format!("its backing file {below} is not local, or the chain does not end")));
        }
        let found = on_thread(&below, |below| look_at(below)).await?;
        let is_file = found.ok_or_else(|| refuse(format!("its backing file {below} is missing")))?.is_file();
        chain.push(below);
        if format != format_name(ImageFormat::Qcow2) || !is_file {
            return Ok(chain);
        }
    }
}

#[async_trait]
impl Pool for Outside {
    async fn examine(&self) -> Result<Option<Examined>> {
        Ok(None)
    }

    fn remedy(&self, _: &str) -> String {
        VolumeError::Outside.to_string()
    }

    async fn initialise(&self, _: &str) -> Result<()> {
        Err(VolumeError::Outside)
    }

    async fn inventory(&self, area: Area) -> Result<Vec<Item>> {
        on_thread(&self.notes(area, None).await?, |notes| {
            let mut items = Vec::new();
            for (vm, which, disk) in notes {
                // One disk that cannot be reached must not hide those of all other VMs. `contents` reports it.
                let Ok(top) = fs::metadata(&disk.path) else { continue };
                let chain = disk.backing.iter().filter_map(|path| fs::metadata(path).ok()).chain([top.clone()]);
                let used = |part: Metadata| match part.is_file() {
                    true => ByteSize::bytes(part.blocks().saturating_mul(SECTOR)),
                    false => disk.size,
                };
                items.push(Item {
                    vm: *vm,
                    which: Some(which.clone()),
                    path: disk.path.clone().into(),
                    used: chain.map(used).sum(),
                    changed_at: Timestamp(u64::try_from(top.mtime()).unwrap_or(0).saturating_mul(1000)),
                });
            }
            Ok(items)
        })
        .await
    }

    async fn contents_in(&self, _: Area, vm: VmId) -> Result<Contents> {
        let mut contents = Contents::default();
        for (_, which, UserDisk { path, format, cached, .. }) in self.notes(Area::Live, Some(vm)).await? {
            if on_thread(&path, |path| look_at(path)).await?.is_some() {
                contents.disks.insert(which, Volume::local(path.into(), format, cached));
            }
        }
        Ok(contents)
    }

    async fn create(&self, _: VmId, _: &Which, _: Origin<'_>, _: u64) -> Result<Volume> {
        Err(VolumeError::Outside)
    }

    /// A disk that is on its way into a pool grows when it has arrived.
    async fn adapt(&self, _: VmId, _: &Which, _: Option<&Base>, _: u64) -> Result<()> {
        Ok(())
    }

    async fn size(&self, vm: VmId, which: &Which) -> Result<u64> {
        on_thread(&self.note(vm, which).await?, size).await
    }

    /// These disks are only read, by `qemu-img`, which refuses one that a guest has open.
    async fn check_closed(&self, _: VmId, _: &Which) -> Result<()> {
        Ok(())
    }

    async fn read_in(&self, _: Area, vm: VmId, which: &Which, snapshot: Option<SnapshotId>) -> Result<Source> {
        if snapshot.is_some() {
            return Err(VolumeError::Outside);
        }
        let UserDisk { path, format, backing, .. } = self.note(vm, which).await?;
        let chain: Vec<_> = std::iter::once(path).chain(backing).map(PathBuf::from).collect();
        on_thread(&chain, |chain| {
            chain.iter().try_for_each(|path| match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(VolumeError::Unusable {
                    path: path.clone(),
                    why: "waifud may not open it; start the VM, and its guest copies the disk".to_owned(),
                }),
                opened => opened.map(drop).map_err(at("open", path)),
            })
        })
        .await?;
        Ok(Source::files(format, chain))
    }

    async fn rename(&self, (vm, which): (VmId, &Which), (to_vm, to): (VmId, &Which)) -> Result<()> {
        let paths = [which.file(vm), to.file(to_vm)].map(|name| self.0.join(name));
        on_thread(&paths, |[from, to]| files::rename(from, to).map_err(at("rename", from))).await
    }

    async fn remove(&self, area: Area, vm: VmId, which: &Which) -> Result<()> {
        crash_point(vm)?;
        on_thread(&(self.dir(area), which.file(vm)), |(dir, name)| unlink(dir, name)).await
    }

    async fn remove_all(&self, area: Area, vm: VmId) -> Result<()> {
        for (_, which, _) in self.notes(area, Some(vm)).await? {
            self.remove(area, vm, &which).await?;
        }
        Ok(())
    }

    async fn move_to(&self, area: Area, vm: VmId) -> Result<()> {
        let from = if area == Area::Live { Area::Deleted } else { Area::Live };
        for (_, which, disk) in self.notes(from, Some(vm)).await? {
            let name = which.file(vm);
            on_thread(self, move |notes| notes.add(area, &name, &disk)).await?;
            self.remove(from, vm, &which).await?;
        }
        Ok(())
    }

    async fn prepare_snapshot(&self, _: VmId, _: &[Which]) -> Result<Vec<(PathBuf, PathBuf)>> {
        Err(VolumeError::Outside)
    }

    async fn snapshot(&self, _: VmId, _: &[Which], _: &Snapshot) -> Result<()> {
        Err(VolumeError::Outside)
    }

    async fn delete_snapshot(&self, _: VmId, _: SnapshotId) -> Result<()> {
        Ok(())
    }

    async fn tidy(&self, _: VmId, _: &[Merge]) -> Result<Option<(PathBuf, PathBuf)>> {
        Ok(None)
    }
}
