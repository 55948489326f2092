//! The files of one VM in one directory. Everything here blocks.
//!
//! ```text
//!   <disk>                    the first file of a disk
//!   <vm>.layer-<hex>.qcow2    a later one
//!   <vm>.tree.json            the tree, if there is more than first files
//! ```
//!
//! A layer is in the tree before it exists, and until it is gone. A layer that the tree lacks therefore shows that the tree
//! is older than the files, and then none of them is used or deleted.

use super::tree::Tree;
use crate::volumes::{
    VolumeError, Which,
    error::at,
    names::SUFFIX,
    pool::Item,
    work::{Result, crash_point, names_in, unique, unlink},
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rustix::{
    fs::{FlockOperation, fcntl_lock},
    io::Errno,
};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::NamedTempFile;
use waifud_common::files::{self, UNFINISHED};
use waifud_model::{
    ids::{SnapshotId, VmId},
    side_files,
    size::ByteSize,
    time::Timestamp,
};

const LAYER: &str = ".layer-";
const TREE: &str = side_files::TREE.suffix();
/// The unit of `st_blocks` (`inode(7)`).
const BLOCK: u64 = 512;

/// The VM that a file belongs to, if it is one of these.
pub(in crate::volumes) fn owner(name: &str) -> Option<VmId> {
    let vm = name.strip_suffix(TREE).or_else(|| Some(name.strip_suffix(SUFFIX)?.split_once(LAYER)?.0));
    vm.map_or_else(|| Some(Which::of_file(name)?.0), |vm| vm.parse().ok())
}

#[derive(Debug, Clone)]
pub(in crate::volumes) struct VmFiles {
    pub(super) dir: PathBuf,
    pub(super) vm: VmId,
    /// Held while the tree is read or changed. A thread goes on when its caller has given up.
    pub(in crate::volumes) turn: Arc<Mutex<()>>,
    /// Its files here are another node's, so it seems to have none, and gets none.
    pub(super) is_foreign: bool,
    /// Shared while a file gets or loses a name. A scan of the whole pool has it alone.
    pub(super) naming: Arc<RwLock<()>>,
}

impl VmFiles {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn new_layer(&self) -> String {
        Self::layer(self.vm, &unique())
    }

    pub(super) fn layer(vm: VmId, hex: &str) -> String {
        format!("{vm}{LAYER}{hex}{SUFFIX}")
    }

    fn tree_name(&self) -> String {
        format!("{}{TREE}", self.vm)
    }

    pub(super) fn check_own(&self) -> Result<()> {
        if self.is_foreign { Err(VolumeError::Shared(self.dir.clone())) } else { Ok(()) }
    }

    fn begin_naming(&self) -> Result<RwLockReadGuard<'_, ()>> {
        crash_point(self.vm)?;
        self.check_own().map(|()| self.naming.read())
    }

    pub(in crate::volumes) fn names(&self) -> Result<Vec<String>> {
        if self.is_foreign {
            return Ok(Vec::new());
        }
        let vm = self.vm.to_string();
        Ok(names_in(&self.dir)?.into_iter().filter(|name| name.starts_with(&vm) && owner(name).is_some()).collect())
    }

    pub(super) fn tree(&self) -> Result<Tree> {
        let _turn = self.turn.lock();
        self.load(&self.names()?)
    }

    fn load(&self, names: &[String]) -> Result<Tree> {
        if self.is_foreign {
            return Ok(Tree::default());
        }
        let path = self.path(&self.tree_name());
        let mut tree: Tree = match side_files::TREE.read_json(&path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(VolumeError::Tree(error)),
            read => read.map_err(at("read", &path))?.unwrap_or_default(),
        };
        for name in names.iter().filter(|name| !name.ends_with(TREE)) {
            if tree.files.contains_key(name) {
                continue;
            }
            if name.contains(LAYER) || tree.disks.contains_key(name) {
                let why = format!("is missing or does not list {name}");
                return Err(VolumeError::Tree(side_files::TREE.unusable(&path, &why)));
            }
            tree.add_plain(name);
        }
        Ok(tree)
    }

    /// Changes the tree durably.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Tree) -> Result<T>) -> Result<T> {
        let _turn = self.turn.lock();
        let before = self.compare_stamps(self.load(&self.names()?)?);
        let mut tree = before.clone();
        let result = change(&mut tree)?;
        let mut tree = tree.without_plain();
        if tree == before.without_plain() {
            return Ok(result);
        }
        self.renew_stamps(&mut tree);
        let _naming = self.begin_naming()?;
        if tree == Tree::default() {
            unlink(&self.dir, &self.tree_name())?;
        } else {
            let path = self.path(&self.tree_name());
            let text = serde_json::to_vec_pretty(&tree).map_err(io::Error::from);
            text.and_then(|text| files::replace(&path, &text)).map_err(|error| self.write_error(&path, error))?;
        }
        Ok(result)
    }

    /// Deletes the files that nothing needs.
    pub(super) fn collect_garbage(&self) -> Result<()> {
        self.change(|tree| {
            while let Some(name) = tree.garbage() {
                let _closed = self.lock_closed(&name)?;
                self.unlink(&name)?;
                tree.files.remove(&name);
            }
            Ok(())
        })
    }

    pub(super) fn remove_disk(&self, disk: &str) -> Result<()> {
        self.change(|tree| {
            let Some(file) = tree.disks.get(disk) else { return Ok(()) };
            let _closed = self.lock_closed(file)?;
            // This needs no space, so it works on a full file system.
            if !tree.clone().without_plain().disks.contains_key(disk) {
                return self.unlink(disk);
            }
            tree.disks.remove(disk);
            Ok(())
        })?;
        self.collect_garbage()
    }

    /// Fails if QEMU has the file open, which it shows by locks (`block/file-posix.c`). QEMU cannot open it while the
    /// result exists.
    pub(in crate::volumes) fn lock_closed(&self, name: &str) -> Result<Option<File>> {
        let path = self.path(name);
        let file = files::if_exists(File::options().write(true).open(&path)).map_err(at("open", &path))?;
        match file.as_ref().map(|file| fcntl_lock(file, FlockOperation::NonBlockingLockExclusive)) {
            Some(Err(Errno::AGAIN | Errno::ACCESS)) => Err(VolumeError::InUse { vm: self.vm }),
            Some(Err(error)) => Err(at("lock", &path)(error.into())),
            _ => Ok(file),
        }
    }

    pub(super) fn unlink(&self, name: &str) -> Result<()> {
        let _naming = self.begin_naming()?;
        unlink(&self.dir, name)
    }

    /// The files that a guest would write to. Fails if one does, which may be on a clone of this machine.
    fn closed_disks(&self, names: &[String]) -> Result<Vec<String>> {
        let disks = Vec::from_iter(self.load(names).unwrap_or_default().disks.into_values());
        let is_open = |name: &String| matches!(self.lock_closed(name), Err(VolumeError::InUse { .. }));
        // A released VM's guest has its file under another name.
        let is_last_name = |name: &&String| self.path(name).metadata().is_ok_and(|file| file.nlink() == 1);
        if disks.iter().filter(is_last_name).any(is_open) { Err(VolumeError::InUse { vm: self.vm }) } else { Ok(disks) }
    }

    /// Fails if a guest writes to one of the files.
    pub(in crate::volumes) fn check_closed(&self) -> Result<()> {
        self.closed_disks(&self.names()?).map(drop)
    }

    /// Deletes all files. The disks and the tree go last, so that an interrupted deletion is noticed.
    pub(super) fn remove_all(&self) -> Result<()> {
        let _turn = self.turn.lock();
        let mut names = self.names()?;
        let disks = self.closed_disks(&names)?;
        names.sort_by_key(|name| (name.ends_with(TREE), disks.contains(name)));
        names.iter().try_for_each(|name| self.unlink(name))
    }

    /// Moves all files to another directory. One of the two has all of them at any time.
    pub(in crate::volumes) fn move_to(&self, dir: &Path) -> Result<()> {
        let mut names = self.names()?;
        if names.is_empty() {
            return Ok(());
        }
        self.closed_disks(&names)?;
        if !dir.exists() {
            files::private_dir(dir).map_err(at("create", dir))?;
        }
        names.sort_by_key(|name| !name.ends_with(TREE));
        names.iter().try_for_each(|name| self.link(name, &dir.join(name)))?;
        // A directory for a deleted VM is new, and so may be the one above it.
        dir.ancestors().take(3).try_for_each(files::sync).map_err(at("write", dir))?;
        self.remove_all()
    }

    /// Gives a file a second name, never that of another file.
    pub(super) fn link(&self, name: &str, to: &Path) -> Result<()> {
        let _naming = self.begin_naming()?;
        let from = self.path(name);
        let inode = |path: &Path| fs::metadata(path).map(|meta| meta.ino()).map_err(at("look at", path));
        match fs::hard_link(&from, to) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(at("move", &from)(error)),
            Err(_) if inode(&from)? != inode(to)? => Err(VolumeError::Foreign {
                path: to.to_owned(),
                why: format!("it is in the way of {}", from.display()),
            }),
            _ => Ok(()),
        }
    }

    /// A file that is deleted when it is dropped, or at the next start.
    pub(in crate::volumes) fn unfinished(&self) -> Result<NamedTempFile> {
        self.check_own()?;
        let file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(&self.dir);
        file.map_err(|error| self.write_error(&self.dir, error))
    }

    /// Gives a complete file its name, durably.
    pub(super) fn finish(&self, file: NamedTempFile, name: &str) -> Result<()> {
        let path = self.path(name);
        file.as_file().sync_all().map_err(|error| self.write_error(&path, error))?;
        let _naming = self.begin_naming()?;
        let named = file.persist_noclobber(&path).map_err(io::Error::from);
        named.and_then(|_| files::sync(&self.dir)).map_err(|error| self.write_error(&path, error))
    }

    /// A copy that shares its blocks with the original.
    pub(super) fn reflink(&self, name: &str) -> Result<NamedTempFile> {
        let copy = self.unfinished()?;
        let cloned = File::open(self.path(name)).and_then(|file| Ok(rustix::fs::ioctl_ficlone(&copy, file)?));
        cloned.map_err(|error| self.write_error(copy.path(), error))?;
        Ok(copy)
    }

    fn write_error(&self, path: &Path, error: io::Error) -> VolumeError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                VolumeError::NoSpace { vm: self.vm, dir: self.dir.clone() }
            }
            _ => at("write", path)(error),
        }
    }

    /// The disks among `names`, and one item for all other files. Without a usable tree, those are all files.
    pub(in crate::volumes) fn items(&self, names: &[String]) -> Result<Vec<Item>> {
        if self.is_foreign {
            return Ok(Vec::new());
        }
        let tree = self.load(names).unwrap_or_default();
        let mut items = Vec::new();
        let mut others: Vec<_> = names.iter().map(String::as_str).collect();
        for (disk, file) in tree.disks.iter().filter(|(_, file)| names.contains(file)) {
            let chain: Vec<_> = tree.chain(file).collect();
            others.retain(|name| !chain.contains(name));
            items.push(self.item(Which::of_file(disk).map(|(_, which)| which), file, &chain)?);
        }
        if !others.is_empty()
            && (items.is_empty()
                || !tree.snapshots.is_empty()
                || tree.garbage().is_some()
                || tree.merges().next().is_some())
        {
            items.push(self.item(None, &self.tree_name(), &others)?);
        }
        Ok(items)
    }

    pub(super) fn snapshot_sizes(&self) -> Result<Vec<(SnapshotId, ByteSize)>> {
        let tree = self.tree()?;
        let parts = tree.snapshots.iter().flat_map(|(snapshot, files)| files.values().map(|file| (snapshot.id, file)));
        parts.map(|(id, file)| Ok((id, self.item(None, file, &[file])?.used))).collect()
    }

    /// The space of the files that lie between the disks and a snapshot.
    pub(super) fn used_above(&self, id: SnapshotId) -> Result<ByteSize> {
        let tree = self.tree()?;
        let used = |(disk, top): (&String, &String)| {
            let chain: Vec<_> = tree.chain(top).collect();
            let above = chain.iter().position(|file| Some(*file) == tree.file(disk, Some(id))).unwrap_or(0);
            Ok(self.item(None, top, &chain[..above])?.used)
        };
        tree.disks.iter().map(used).sum()
    }

    fn item(&self, which: Option<Which>, name: &str, parts: &[&str]) -> Result<Item> {
        let mut item =
            Item { vm: self.vm, which, path: self.path(name), used: ByteSize::ZERO, changed_at: Timestamp(0) };
        for path in parts.iter().map(|part| self.path(part)) {
            let Some(meta) = files::if_exists(fs::symlink_metadata(&path)).map_err(at("look at", &path))? else {
                continue;
            };
            item.used = item.used + ByteSize::bytes(meta.blocks().saturating_mul(BLOCK));
            item.changed_at =
                item.changed_at.max(Timestamp(u64::try_from(meta.mtime()).unwrap_or(0).saturating_mul(1000)));
        }
        Ok(item)
    }
}
