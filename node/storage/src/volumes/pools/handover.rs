//! Disks that come from libvirt or go back to it, and what a node notes meanwhile.

use super::Pools;
use crate::{
    room::Room,
    volumes::{
        Volume, VolumeError, Which,
        dir::create_dir,
        error::at,
        pool::Area,
        work::{Result, on_thread},
    },
};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{ids::VmId, import::UserDisk, name::PoolName, size::ByteSize, template::ImageFormat};

/// What a node notes about a VM's domain. The notes go with the VM's disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainNote {
    /// The XML of the domain that the VM takes over.
    Original,
    /// That domain is gone, and the VM has its disks.
    Imported,
    /// The XML of the plain domain that the VM becomes.
    Plain,
    /// That domain has the disks.
    Released,
}

impl DomainNote {
    pub(in crate::volumes) const fn ending(self) -> &'static str {
        match self {
            Self::Original => ".original.xml",
            Self::Imported => ".taken-over",
            Self::Plain => ".plain.xml",
            Self::Released => ".released",
        }
    }
}

impl Pools {
    pub async fn domain_note(&self, vm: VmId, note: DomainNote) -> Result<Option<String>> {
        let text = on_thread(&self.records, move |records| records.read(&format!("{vm}{}", note.ending()))).await?;
        Ok(text.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    /// Writes a note, durably.
    pub async fn set_domain_note(&self, vm: VmId, note: DomainNote, text: String) -> Result<()> {
        on_thread(&self.records, move |records| records.write(&format!("{vm}{}", note.ending()), text.as_bytes())).await
    }

    /// Keeps UEFI variables for a root disk. See [`Self::waiting_variables`].
    pub async fn keep_variables(&self, vm: VmId, life: u32, variables: Vec<u8>) -> Result<()> {
        on_thread(&self.records, move |records| records.set_variables(Which::Root(life).file(vm), Some(variables)))
            .await
    }

    /// Makes a user's disk a disk of `vm`, unless the VM has that one already.
    pub async fn import_in_place(&self, vm: VmId, which: &Which, disk: &UserDisk) -> Result<()> {
        if let Some((pool, _)) = self.search(vm, which).await? {
            return self.note_place(vm, which, &pool).await;
        }
        let (name, disk) = (which.file(vm), disk.clone());
        on_thread(&self.outside, move |outside| outside.add(Area::Live, &name, &disk)).await?;
        self.note_place(vm, which, &PoolName::outside()).await
    }

    /// The disks of a VM that are in use and outside the pools, whether or not they can be found now.
    pub async fn user_disks(&self, vm: VmId) -> Result<BTreeMap<Which, UserDisk>> {
        let notes = self.outside.notes(Area::Live, Some(vm)).await?;
        let places = if notes.is_empty() { BTreeMap::new() } else { self.places(vm).await? };
        let used = notes.into_iter().filter(|(_, which, _)| places.get(which).is_some_and(PoolName::is_outside));
        Ok(used.map(|(_, which, disk)| (which, disk)).collect())
    }

    /// The size that a guest sees of a disk.
    pub async fn size(&self, vm: VmId, which: &Which) -> Result<ByteSize> {
        let (pool, _) = self.locate(vm).await?.take(vm, which)?;
        self.pool(&pool).await?.size(vm, which).await.map(ByteSize::bytes)
    }

    /// Checks that [`Self::hand_over`] would find room for these disks in a directory.
    pub async fn check_room_to_hand_over(&self, vm: VmId, disks: &[Which], dir: &Path) -> Result<()> {
        let mut located = self.locate(vm).await?;
        self.measure(vm).await?;
        let inventory = self.inventory().await?;
        // A directory that does not exist yet will be on the file system of the one above it.
        let existing = |dir: &PathBuf| Ok(dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir).to_owned());
        let dir: &Path = &on_thread(&dir.to_owned(), existing).await?;
        let mut needed = ByteSize::ZERO;
        for which in disks {
            let (pool, volume) = located.take(vm, which)?;
            let chain = match volume.format {
                ImageFormat::Qcow2 => self.pool(&pool).await?.read(vm, which, None).await?.chain,
                _ => Vec::new(),
            };
            let own = inventory.iter().find(|disk| disk.vm == vm && disk.which.as_ref() == Some(which));
            let own = own.map_or(ByteSize::ZERO, |disk| disk.size);
            let places = (chain, dir.to_owned());
            let copied = on_thread(&places, move |(chain, dir)| {
                let look = |path: &Path| fs::metadata(path).map_err(at("look at", path));
                Ok(match &chain[..] {
                    [] => own,
                    [only] if look(only)?.dev() == look(dir)?.dev() => ByteSize::ZERO,
                    _ => chain.iter().map(|path| Ok(ByteSize::bytes(look(path)?.blocks() * 512))).sum::<Result<_>>()?,
                })
            });
            needed = needed + copied.await?.min(self.size(vm, which).await?);
        }
        if needed == ByteSize::ZERO {
            return Ok(());
        }
        let room = on_thread(&dir.to_owned(), |dir| Room::of(dir).map_err(at("look at", dir))).await?;
        // The directory often shares its file system with the default pool, whose guests are paused when that is full.
        let free = room.free.saturating_sub(room.reserve(self.all[&PoolName::default()].settings.reserve));
        if needed <= free { Ok(()) } else { Err(VolumeError::NoRoomToHandOver { dir: dir.to_owned(), needed, free }) }
    }

    /// Makes a qcow2 file at `path` of a closed disk, completely or not at all, unless it exists. It depends on no other file.
    /// The guest must not start from the pool again: both may be the same file.
    pub async fn hand_over(&self, vm: VmId, which: &Which, path: &Path) -> Result<()> {
        let path = path.to_owned();
        if on_thread(&path, |path| fs::exists(path).map_err(at("look at", path))).await? {
            return Ok(());
        }
        let (pool, _) = self.locate(vm).await?.take(vm, which)?;
        let pool = self.pool(&pool).await?;
        pool.check_closed(vm, which).await?;
        let source = pool.read(vm, which, None).await?;
        let dir = path.parent().unwrap_or(&path).to_owned();
        on_thread(&dir, |dir| if dir.exists() { Ok(()) } else { create_dir(dir) }).await?;
        if let (ImageFormat::Qcow2, [only]) = (source.format, &source.chain[..]) {
            // No link is possible to another file system. A copy has the same result, or reports what else is wrong.
            if on_thread(&(only.clone(), path.clone()), |(only, path)| Ok(fs::hard_link(only, path).is_ok())).await? {
                return on_thread(&dir, |dir| files::sync(dir).map_err(at("write", dir))).await;
            }
        }
        let part = path.with_added_extension("part");
        let discard = || on_thread(&part, |part| files::remove(part).map_err(at("remove", part)));
        discard().await?;
        self.check_room_to_hand_over(vm, std::slice::from_ref(which), &dir).await?;
        let copy = async {
            on_thread(&part, |part| files::replace(part, b"").map_err(at("create", part))).await?;
            self.default.tool.create(vm, &part, None, pool.size(vm, which).await?).await?;
            source.copy_to(vm, &Volume::local(part.clone(), ImageFormat::Qcow2, true)).await?;
            on_thread(&(part.clone(), path), |(part, path)| files::rename(part, path).map_err(at("rename", part))).await
        };
        let copied = copy.await;
        discard().await?;
        copied
    }
}
