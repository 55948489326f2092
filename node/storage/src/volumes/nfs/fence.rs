//! Makes sure that only one guest can write to the files of a VM on NFS.
//!
//! QEMU's locks stop the old guest: the server gives them to another host only when their lease has run out, and then refuses the old
//! one's writes, also those that were under way. A new [home](super::homes) stops the old daemon, whose changes then find no directory.
//!
//! ```text
//!   failover:  create new ─► link all files ─► lock them ─► compare ─► rename new to vm ─► delete the old home ─► unlock
//!   move:      create new ─► link ─► rename new to vm; after the switch, delete the old home
//! ```
//!
//! A Linux server keeps the locks of a silent host beyond their lease, until another host asks for one. It then drops all of them. So no
//! node opens another's files before it has decided on a failover.

use super::{
    Export, NfsPool,
    homes::{Home, LIVE, NOTE, Shelf},
};
use crate::volumes::{
    VolumeError, Which,
    dir::owner,
    error::at,
    fence::{Fence, FenceStatus, ImageOwnership, WHOLE},
    pool::Area,
    work::{Result, names_in, on_thread, unlink},
};
use async_trait::async_trait;
use std::{
    collections::BTreeSet,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};
use waifud_common::files;
use waifud_model::{
    ids::{NodeId, TaskId, VmId},
    side_files,
};

/// A server lets a request for a lock wait while it recalls a delegation, or has just booted.
const LOCKS_WITHIN: Duration = Duration::from_secs(5);
/// More than a guest allocates at once.
const TRIAL_WRITE: usize = 4 << 20;

impl Export {
    /// None if any program has a file of the VM open. No program can open one while the result exists.
    fn lock(&self, home: &Home) -> Result<Option<Vec<File>>> {
        let files = self.within(Some(home)).files(home.vm);
        let names = self.inodes(home)?.into_keys().filter(|name| owner(name).is_some());
        match names.filter_map(|name| files.lock_closed(&name).transpose()).collect() {
            Err(VolumeError::InUse { .. }) => Ok(None),
            locked => locked.map(Some),
        }
    }

    fn take(&self, vm: VmId, epoch: u32) -> Result<()> {
        self.memory.lock().epochs.insert(vm, epoch);
        self.list()?;
        if let Some(newer) = self.successor(vm) {
            return Err(VolumeError::HeldElsewhere(self.path(&newer).display().to_string()));
        }
        let Some(old) = self.older(vm, epoch) else { return Ok(()) };
        // It stays while the old guest has its locks, and tells that guest's node to end it.
        let is_begun = |home: &Home| (home.shelf, home.epoch, home.node) == (Shelf::New, epoch, self.node);
        if !self.homes(vm).iter().any(is_begun) {
            self.add(self.next(Shelf::New, vm))?;
        }
        self.lock(&old)?.ok_or(VolumeError::StillLocked)?;
        let (before, new) = (self.inodes(&old)?, self.add(self.next(Shelf::New, vm))?);
        self.link(&old, &new, "")?;
        // By the new names, because NFS does not delete a name by which this host has a file open.
        let _locks = self.lock(&new)?.ok_or(VolumeError::StillLocked)?;
        self.list()?;
        // The old daemon, or the node of another failover, may have been at work meanwhile.
        if self.inodes(&new)? != before || self.inodes(&old)? != before || self.newest(vm) != Some(old) {
            return Err(VolumeError::StillLocked);
        }
        self.discard_before(&self.publish(&new)?)
    }

    /// The home that a failover with this epoch has to take. One that was lent to this node is not its own yet.
    fn older(&self, vm: VmId, epoch: u32) -> Option<Home> {
        let is_another_ones = |home: &Home| home.shelf == LIVE && home.node != self.node;
        self.newest(vm).filter(|home| home.epoch < epoch && self.homes(vm).iter().any(is_another_ones))
    }

    fn lend(&self, vm: VmId, node: NodeId, mark: String) -> Result<()> {
        self.list()?;
        if self.newest(vm).is_none_or(|home| home.mark == mark) {
            return Ok(());
        }
        self.check_held(vm)?;
        let Some(own) = self.held(Area::Live, vm) else { return Ok(()) };
        self.discard_before(&own)?;
        let mut new = self.next(Shelf::New, vm);
        (new.node, new.mark) = (node, mark);
        let new = self.add(new)?;
        self.link(&own, &new, "")?;
        self.publish(&new).map(drop)
    }

    fn reclaim(&self, vm: VmId, mark: &str) -> Result<()> {
        self.list()?;
        // Without this node's own home, the lent one is all there is.
        let lent = self.homes(vm).into_iter().filter(|home| home.mark == mark && self.own(Area::Live, vm).is_some());
        lent.collect::<Vec<_>>().iter().try_for_each(|home| self.discard(home))
    }

    /// Reads only the directory.
    fn has_file(&self, home: &Home, name: &str) -> Result<bool> {
        Ok(names_in(&self.path(home))?.iter().any(|there| there == name))
    }
}

impl NfsPool {
    async fn is_locked(&self, home: Home) -> Result<bool> {
        // One at a time, so that a server that lets them wait blocks one thread.
        let Ok(turn) = Arc::clone(&self.probing).try_lock_owned() else { return Ok(true) };
        let probe = on_thread(&self.export, move |export| {
            let _turn = turn;
            Ok(export.is_proven()? && export.lock(&home)?.is_some())
        });
        Ok(!timeout(LOCKS_WITHIN, probe).await.unwrap_or(Ok(false))?)
    }
}

#[async_trait]
impl Fence for NfsPool {
    fn has_path(&self, path: &Path) -> bool {
        path.starts_with(&self.export.dir)
    }

    fn heard(&self) -> Option<Instant> {
        self.export.memory.lock().heard
    }

    fn lost(&self) -> Vec<VmId> {
        let own = Vec::from_iter(self.export.memory.lock().epochs.keys().copied());
        own.into_iter().filter(|vm| self.export.successor(*vm).is_some()).collect()
    }

    fn holders(&self) -> Vec<(String, NodeId)> {
        let memory = self.export.memory.lock();
        memory.homes.values().flatten().map(|home| (self.export.path(home).display().to_string(), home.node)).collect()
    }

    fn expect(&self, vm: VmId, epoch: u32) {
        self.export.memory.lock().epochs.insert(vm, epoch);
    }

    fn forget(&self, vm: VmId) {
        self.export.memory.lock().epochs.remove(&vm);
    }

    async fn look_again(&self) -> Result<()> {
        self.in_time(Export::list).await
    }

    async fn image_ownership(&self, vm: VmId, epoch: u32, _: &[Which]) -> Result<ImageOwnership> {
        self.expect(vm, epoch);
        let export = &self.export;
        Ok(match export.newest(vm) {
            _ if export.successor(vm).is_some() => ImageOwnership::Lost,
            _ if export.older(vm, epoch).is_some() => ImageOwnership::Takeable,
            Some(home) if home.node != export.node => ImageOwnership::Lent,
            _ => ImageOwnership::Held,
        })
    }

    async fn has_older(&self, vm: VmId, epoch: u32, is_used: bool) -> Result<bool> {
        let Some(old) = self.export.older(vm, epoch) else { return Ok(false) };
        let tree = format!("{vm}{}", side_files::TREE.suffix());
        Ok(is_used || self.in_time(move |export| export.has_file(&old, &tree)).await?)
    }

    async fn take(&self, vm: VmId, epoch: u32) -> Result<()> {
        self.in_turn(vm, move |export| export.take(vm, epoch)).await
    }

    async fn fence(&self, vm: VmId) -> Result<()> {
        self.in_turn(vm, move |export| {
            export.check_held(vm)?;
            export.newest(vm).map_or(Ok(()), |own| export.discard_before(&own))
        })
        .await
    }

    /// The guest has its locks. So either a failover has ended before, which the names show, or it will have to wait for them.
    async fn register(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        if open.iter().any(|path| self.has_path(path)) {
            self.in_time(move |export| export.check_held(vm)).await?;
        }
        Ok(())
    }

    async fn lend(&self, vm: VmId, to: NodeId, id: TaskId) -> Result<()> {
        self.in_turn(vm, move |export| export.lend(vm, to, id.to_string())).await
    }

    async fn reclaim(&self, vm: VmId, id: TaskId) -> Result<()> {
        self.in_turn(vm, move |export| export.reclaim(vm, &id.to_string())).await
    }

    async fn inspect(&self, vm: VmId, is_decided: bool) -> Result<FenceStatus> {
        self.look_again().await?;
        let Some(home) = self.export.newest(vm) else { return Ok(FenceStatus::default()) };
        let epoch = self.export.homes(vm).iter().map(|home| home.epoch).max().unwrap_or_default();
        let looked_at = home.clone();
        let is_whole = self.in_time(move |export| export.has_file(&looked_at, &format!("{NOTE}{WHOLE}"))).await?;
        let is_locked = is_decided && is_whole && self.is_locked(home).await?;
        Ok(FenceStatus { epoch, is_locked, is_whole, ..FenceStatus::default() })
    }

    async fn set_note(&self, vm: VmId, name: &str, content: Option<&[u8]>) -> Result<()> {
        let Some(home) = self.export.held(Area::Live, vm) else { return Ok(()) };
        let (name, content) = (format!("{NOTE}{name}"), content.map(<[u8]>::to_vec));
        self.in_time(move |export| {
            let (dir, path) = (export.path(&home), export.path(&home).join(&name));
            match content {
                _ if files::read(&path).map_err(at("read", &path))? == content => Ok(()),
                Some(content) => files::replace(&path, &content).map_err(at("write", &path)),
                None => unlink(&dir, &name),
            }
        })
        .await
    }

    async fn notes(&self, vm: VmId) -> Result<Vec<(String, Vec<u8>)>> {
        let Some(home) = self.export.held(Area::Live, vm) else { return Ok(Vec::new()) };
        self.in_time(move |export| {
            let dir = export.path(&home);
            let names = names_in(&dir)?;
            let notes = names.iter().filter_map(|file| Some((file.strip_prefix(NOTE)?, dir.join(file))));
            let read =
                |(name, path): (&str, PathBuf)| Ok((name.to_owned(), std::fs::read(&path).map_err(at("read", &path))?));
            notes.filter(|(name, _)| *name != WHOLE).map(read).collect()
        })
        .await
    }

    async fn has_dropped_locks(&self, vm: VmId) -> bool {
        let Some(home) = self.export.held(Area::Live, vm) else { return false };
        let write = move |export: &Export| {
            let mut file = export.within(Some(&home)).files(vm).unfinished()?;
            let written = file.write_all(&vec![1; TRIAL_WRITE]).and_then(|()| file.as_file().sync_all());
            written.map_err(at("write", file.path()))
        };
        self.in_time(write).await.is_ok()
    }
}
