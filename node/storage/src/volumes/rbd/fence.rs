//! Makes sure that only one guest can write to the images of a VM, without the help of its old node.
//!
//! It takes three things: the epoch and the node in the images' names, a register of the Ceph clients that guests have, and
//! entries in Ceph's blocklist. A start registers its clients and then checks the names. A failover changes the names and
//! then reads the register. So one of the two always sees the other.
//!
//! ```text
//!   failover:  block the old clients ─► rename ─┐
//!   start:                                      └► block them again, read that back ─► start paused ─► register ─► check ─► resume
//! ```
//!
//! The register is the map of the object `waifud-<vm>`:
//!
//! ```text
//!   client <epoch> <node> <address>   a client that a guest has or had
//!   epoch <epoch>                     a failover has begun
//!   note <epoch> <name>               what another node needs besides the images
//! ```

use super::{
    RbdPool,
    client::{failed, if_exists},
    names::{Image, LIVE},
    watchers::{nearest, refuse_twins},
};
use crate::volumes::{
    VolumeError, Which,
    fence::{Fence, FenceStatus, ImageOwnership, WHOLE},
    pool::{Area, Pool as _},
    work::Result,
};
use async_trait::async_trait;
use futures::future::try_join_all;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use tokio::time::Instant;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{
    digest::Blake3,
    ids::{NodeId, TaskId, VmId},
};

/// Ten years. A frozen guest writes again when its entry has ended.
const BLOCKED_FOR_S: &str = "315360000";
const YEAR_MS: u64 = 31_556_952_000;

/// A key of the register.
struct Entry {
    key: String,
    epoch: u32,
    client: Option<(NodeId, String)>,
    note: Option<String>,
}

#[derive(Deserialize)]
struct Addressed {
    address: String,
}

pub(super) fn object_of(vm: VmId) -> String {
    format!("waifud-{vm}")
}

fn clients_in(register: &[Entry], epoch: u32) -> Vec<(NodeId, String)> {
    register.iter().filter(|entry| entry.epoch == epoch).filter_map(|entry| entry.client.clone()).collect()
}

#[async_trait]
impl Fence for RbdPool {
    fn has_path(&self, path: &Path) -> bool {
        path.starts_with(format!("rbd:{}", self.pool))
    }

    fn heard(&self) -> Option<Instant> {
        self.memory.lock().heard
    }

    fn holders(&self) -> Vec<(String, NodeId)> {
        self.memory.lock().images.values().flatten().map(|image| (self.spec(image), image.node)).collect()
    }

    async fn look_again(&self) -> Result<()> {
        self.list().await
    }

    async fn image_ownership(&self, vm: VmId, epoch: u32, disks: &[Which]) -> Result<ImageOwnership> {
        self.expect(vm, epoch);
        // A restore that the old node has not carried out leaves it with other disks than the record.
        let is_meant = |which: Which| which.name().is_none() || disks.contains(&which);
        let disks = self.live(vm).await?.into_iter().filter(|image| image.disk().is_some_and(is_meant));
        let ownerships = disks.filter(|image| image.node != self.node).map(|image| match image.epoch.cmp(&epoch) {
            std::cmp::Ordering::Less => ImageOwnership::Takeable,
            std::cmp::Ordering::Equal => ImageOwnership::Lent,
            std::cmp::Ordering::Greater => ImageOwnership::Lost,
        });
        Ok(ownerships.max().unwrap_or(ImageOwnership::Held))
    }

    fn expect(&self, vm: VmId, epoch: u32) {
        self.memory.lock().epochs.insert(vm, epoch);
    }

    fn forget(&self, vm: VmId) {
        let mut memory = self.memory.lock();
        memory.epochs.remove(&vm);
        memory.clients.remove(&vm);
        memory.notes.retain(|(of, _), _| *of != vm);
    }

    fn lost(&self) -> Vec<VmId> {
        let memory = self.memory.lock();
        let is_lost = |(vm, epoch): &(&VmId, &u32)| {
            let mut images = memory.images.get(&Some(**vm)).into_iter().flatten();
            images.any(|image| image.node != self.node && image.epoch > **epoch)
        };
        memory.epochs.iter().filter(is_lost).map(|(vm, _)| *vm).collect()
    }

    async fn has_older(&self, vm: VmId, epoch: u32, is_used: bool) -> Result<bool> {
        Ok(self.live(vm).await?.iter().any(|image| image.epoch < epoch)
            && (is_used || !self.contents(vm).await?.snapshots.is_empty()))
    }

    async fn take(&self, vm: VmId, epoch: u32) -> Result<()> {
        self.list().await?;
        let images = self.live(vm).await?;
        if let Some(newer) = images.iter().find(|image| image.epoch > epoch && image.node != self.node) {
            return Err(VolumeError::HeldElsewhere(self.spec(newer)));
        }
        self.set_key(vm, &format!("epoch {epoch}"), &[]).await?;
        // Only for speed: a frozen client delays each change of its image by half a minute.
        let foreign: Vec<_> = images.iter().filter(|image| image.node != self.node).cloned().collect();
        if !foreign.is_empty() {
            self.shut_out(vm, epoch, &foreign).await?;
        }
        self.forget(vm);
        self.expect(vm, epoch);
        let rename =
            async |old: &Image| self.give_name(vm, old, &Image::new(LIVE, old.content.clone(), epoch, self.node)).await;
        try_join_all(images.iter().filter(|image| image.epoch < epoch).map(rename)).await.map(drop)
    }

    async fn fence(&self, vm: VmId) -> Result<()> {
        self.list().await?;
        let mut images = self.live(vm).await?;
        images.retain(|image| image.node == self.node);
        let Some(epoch) = images.iter().map(|image| image.epoch).max() else { return Ok(()) };
        let register = self.shut_out(vm, epoch, &images).await?;
        let is_over = |entry: &&Entry| entry.client.is_some() && self.replaced_client(entry, epoch).is_none();
        self.remove_keys(vm, register.iter().filter(is_over)).await
    }

    async fn register(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        let live = self.live(vm).await?;
        let image = |path: &PathBuf| match live.iter().find(|image| self.volume(image).path == *path) {
            Some(image) => self.held(image.clone()),
            None => Err(VolumeError::NoDisk(path.display().to_string())),
        };
        let images = open.iter().filter(|path| self.has_path(path)).map(image).collect::<Result<Vec<_>>>()?;
        let Some(epoch) = images.iter().map(|image| image.epoch).max() else { return Ok(()) };
        let watchers = try_join_all(images.iter().map(|image| self.watchers(image)));
        let (watchers, register) = tokio::try_join!(watchers, self.register_up_to(vm, epoch))?;
        if let Some((image, _)) = images.iter().zip(&watchers).find(|(_, watchers)| watchers.is_empty()) {
            let why = "Ceph does not know the guest's connection to it; if that lasts, stop the VM and start it again";
            return Err(VolumeError::Unusable { path: self.volume(image).path, why: why.to_owned() });
        }
        let clients: Vec<_> = watchers.into_iter().flat_map(nearest).collect();
        self.memory.lock().clients.insert(vm, clients.clone());
        let keys = clients.iter().map(|address| format!("client {epoch} {} {address}", self.node));
        let new = keys.filter(|key| register.iter().all(|entry| entry.key != *key));
        try_join_all(new.map(async |key| self.set_key(vm, &key, &[]).await)).await?;
        self.check_names(vm, &images).await
    }

    async fn lend(&self, vm: VmId, to: NodeId, id: TaskId) -> Result<()> {
        self.list().await?;
        let lent = |image: &Image| Image { node: to, mark: id.to_string(), ..image.on(LIVE) };
        let images = self.live(vm).await?.into_iter().filter(|image| image.mark != id.to_string());
        let images = images.map(|image| self.held(image)).collect::<Result<Vec<_>>>()?;
        try_join_all(images.iter().map(async |image| self.give_name(vm, image, &lent(image)).await)).await.map(drop)
    }

    /// All images get new names, so that no late command of the move finds them.
    async fn reclaim(&self, vm: VmId, id: TaskId) -> Result<()> {
        self.list().await?;
        for image in self.live(vm).await?.iter().filter(|image| image.node == self.node || image.mark == id.to_string())
        {
            self.give_name(vm, image, &Image { node: self.node, ..image.on(LIVE) }).await?;
        }
        self.memory.lock().notes.retain(|(of, _), _| *of != vm);
        Ok(())
    }

    async fn inspect(&self, vm: VmId, _: bool) -> Result<FenceStatus> {
        self.list().await?;
        let watchers =
            |one: Image| async move { if one.disk().is_some() { self.watchers(&one).await } else { Ok(Vec::new()) } };
        let (watched, register) = tokio::try_join!(self.images_with(Area::Live, vm, watchers), self.entries(vm))?;
        let (images, watchers): (Vec<_>, Vec<_>) = watched.into_iter().unzip();
        let epochs = images.iter().map(|image| image.epoch).chain(register.iter().map(|entry| entry.epoch));
        let is_whole = register.iter().any(|entry| entry.note.as_deref() == Some(WHOLE));
        Ok(FenceStatus {
            epoch: epochs.max().unwrap_or_default(),
            watchers: watchers.concat(),
            is_locked: false,
            is_whole,
        })
    }

    async fn set_note(&self, vm: VmId, name: &str, content: Option<&[u8]>) -> Result<()> {
        let Some(epoch) = self.own(LIVE, Some(vm)).await?.iter().map(|image| image.epoch).max() else { return Ok(()) };
        let (known, digest) = ((vm, name.to_owned()), content.map(Blake3::of));
        if self.memory.lock().notes.remove(&known) != Some(digest) {
            let (key, register) = (format!("note {epoch} {name}"), self.register_up_to(vm, epoch).await?);
            if let Some(content) = content {
                // The UEFI variables of an Arm guest have 64 MiB, nearly all of them zeros at the end.
                let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                self.set_key(vm, &key, &[&(content.len() as u64).to_be_bytes(), &content[..used]].concat()).await?;
            }
            let is_old =
                |entry: &&Entry| entry.note.as_deref() == Some(name) && (content.is_none() || entry.key != key);
            self.remove_keys(vm, register.iter().filter(is_old)).await?;
        }
        self.memory.lock().notes.insert(known, digest);
        Ok(())
    }

    async fn notes(&self, vm: VmId) -> Result<Vec<(String, Vec<u8>)>> {
        let mut register = self.entries(vm).await?;
        register.sort_by_key(|entry| (entry.note.clone(), std::cmp::Reverse(entry.epoch)));
        register.dedup_by(|older, newer| older.note == newer.note);
        let read = async |(name, key): (String, String)| {
            let stored = self.value(&object_of(vm), &key).await?;
            let (length, used) = stored
                .split_first_chunk()
                .ok_or_else(|| failed(&["rados", "getomapval"], format!("{key} is cut off")))?;
            let mut content = used.to_vec();
            content.resize(u64::from_be_bytes(*length).min(1 << 28) as usize, 0);
            Ok((name, content))
        };
        let wanted =
            register.into_iter().filter_map(|entry| Some((entry.note.filter(|name| name != WHOLE)?, entry.key)));
        try_join_all(wanted.map(read).collect::<Vec<_>>()).await
    }
}

impl RbdPool {
    /// The client of a guest that a failover has replaced. It may only be frozen, so it stays in the register.
    fn replaced_client(&self, entry: &Entry, epoch: u32) -> Option<String> {
        entry.client.clone().filter(|(node, _)| entry.epoch < epoch && *node != self.node).map(|(_, address)| address)
    }

    /// Puts such clients on the blocklist again. Returns whether one was missing there.
    pub(in crate::volumes) async fn block_again(&self, vm: VmId, epoch: u32) -> Result<bool> {
        let register = self.entries(vm).await?;
        let present = clients_in(&register, epoch);
        // Otherwise no guest has started since the failover, and the fence is still to come.
        if present.is_empty() {
            return Ok(false);
        }
        // A replaced node that registers late may have taken the new guest's client for its own.
        let replaced = register.iter().filter_map(|entry| self.replaced_client(entry, epoch));
        self.block(replaced.filter(|address| present.iter().all(|(_, own)| own != address)).collect()).await
    }

    /// Blocks the watchers and lockers of these images, and the registered clients of other nodes. Returns the register.
    /// It blocks nothing if a copy of this node runs the guest.
    async fn shut_out(&self, vm: VmId, epoch: u32, images: &[Image]) -> Result<Vec<Entry>> {
        let both = async |image: &Image| {
            let command = ["rbd", "lock", "ls", &image.to_string()];
            let (watchers, lockers) = tokio::try_join!(self.watchers(image), self.json::<Vec<Addressed>>(&command))?;
            Ok::<_, VolumeError>((watchers, lockers))
        };
        let seen = try_join_all(images.iter().filter(|image| image.disk().is_some()).map(both));
        let (seen, register) = tokio::try_join!(seen, self.register_up_to(vm, epoch))?;
        let (watchers, lockers): (Vec<_>, Vec<_>) = seen.into_iter().unzip();
        let watchers = watchers.concat();
        refuse_twins(&self.twins(clients_in(&register, epoch)), &watchers)?;
        let lockers = lockers.into_iter().flatten().map(|locker| locker.address);
        // With other names, these could be the clients of a later owner.
        self.check_names(vm, images).await?;
        let registered =
            register.iter().filter_map(|entry| entry.client.clone()).filter(|(node, _)| *node != self.node);
        self.block(watchers.into_iter().chain(lockers).chain(registered.map(|(_, address)| address)).collect()).await?;
        Ok(register)
    }

    /// Returns whether it had to add an entry.
    async fn block(&self, addresses: BTreeSet<String>) -> Result<bool> {
        const BLOCKLIST: [&str; 3] = ["ceph", "osd", "blocklist"];
        let blocklist = async |more: &[&str]| self.text(&[&BLOCKLIST, more].concat()).await;
        if addresses.is_empty() {
            return Ok(false);
        }
        let far = 1970 + SystemClock.now().0 / YEAR_MS + 2;
        for attempt in 0..3 {
            // Ceph 16 prints no valid JSON for this.
            let list = blocklist(&["ls"]).await?;
            let year = |address: &str| {
                list.lines()
                    .find_map(|line| line.strip_prefix(address)?.strip_prefix(' ')?.get(..4)?.parse::<u64>().ok())
            };
            let short: Vec<_> = addresses.iter().filter(|address| year(address) < Some(far)).collect();
            if short.is_empty() {
                return Ok(attempt > 0);
            }
            let renew = async |address: &&String| {
                // A second entry says that it has replaced the first, but has not. librbd adds entries of one hour.
                if year(address).is_some() {
                    blocklist(&["rm", address]).await?;
                }
                blocklist(&["add", address, BLOCKED_FOR_S]).await
            };
            try_join_all(short.iter().map(renew)).await?;
        }
        Err(failed(&BLOCKLIST, "its blocklist does not keep the entries for the old guest".to_owned()))
    }

    async fn check_names(&self, vm: VmId, images: &[Image]) -> Result<()> {
        self.list().await?;
        let now = self.live(vm).await?;
        let gone = images.iter().find(|image| !now.contains(image));
        gone.map_or(Ok(()), |image| Err(VolumeError::HeldElsewhere(self.spec(image))))
    }

    /// Takes the clients of this node's guest from the register, because it has ended. That keeps the blocklist short.
    pub(in crate::volumes) async fn sign_off(&self, vm: VmId) -> Result<()> {
        let register = self.entries(vm).await?;
        self.remove_keys(vm, register.iter().filter(|entry| entry.client.iter().any(|(node, _)| *node == self.node)))
            .await
    }

    /// A watch ends half a minute after its client last reached Ceph.
    pub(super) async fn watchers(&self, image: &Image) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Status {
            watchers: Vec<Addressed>,
        }
        let status: Status = self.json(&["rbd", "status", &image.to_string()]).await?;
        Ok(status.watchers.into_iter().map(|watcher| watcher.address).collect())
    }

    /// The registered clients of an epoch, with their nodes.
    pub(super) async fn clients(&self, vm: VmId, epoch: u32) -> Result<Vec<(NodeId, String)>> {
        Ok(clients_in(&self.entries(vm).await?, epoch))
    }

    async fn entries(&self, vm: VmId) -> Result<Vec<Entry>> {
        let command = ["rados", "listomapkeys", &object_of(vm)];
        let parse = |key: &str| {
            let (epoch, client, note) = match key.split(' ').collect::<Vec<_>>()[..] {
                ["client", epoch, node, address] => (epoch, Some((node.parse().ok()?, address.to_owned())), None),
                ["note", epoch, name] => (epoch, None, Some(name.to_owned())),
                [_, epoch, ..] => (epoch, None, None),
                _ => return None,
            };
            Some(Entry { key: key.to_owned(), epoch: epoch.parse().ok()?, client, note })
        };
        let keys = if_exists(self.text(&command).await)?.unwrap_or_default();
        keys.lines()
            .map(|key| parse(key).ok_or_else(|| failed(&command, format!("unexpected output: {key}"))))
            .collect()
    }

    /// Fails if a failover for a later epoch has begun.
    async fn register_up_to(&self, vm: VmId, epoch: u32) -> Result<Vec<Entry>> {
        let register = self.entries(vm).await?;
        let is_replaced = register.iter().any(|entry| entry.epoch > epoch);
        if is_replaced {
            Err(VolumeError::HeldElsewhere(format!("{}/{}", self.pool, object_of(vm))))
        } else {
            Ok(register)
        }
    }

    async fn set_key(&self, vm: VmId, key: &str, value: &[u8]) -> Result<()> {
        self.client.run(&["rados", "setomapval", &object_of(vm), key], value).await.map(drop)
    }

    async fn remove_keys(&self, vm: VmId, entries: impl Iterator<Item = &Entry>) -> Result<()> {
        let remove = async |entry: &Entry| self.text(&["rados", "rmomapkey", &object_of(vm), &entry.key]).await;
        try_join_all(entries.map(remove).collect::<Vec<_>>()).await.map(drop)
    }
}
