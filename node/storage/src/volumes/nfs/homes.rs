//! The directories of VMs on a share. Such a *home* has all that a VM needs, and its files name each other without a path.
//!
//! ```text
//!   <shelf>_<vm>_<epoch>_<turn>_<node>_<mark>/
//!       the files of the VM, as in a directory pool
//!       template.<image>   a hard link to the pool's copy, so its count of links shows whether it is needed
//!       note.<name>
//!
//!   shelf   vm, deleted or moved-<move>; new while it is being filled, and trash while it is being emptied
//!   turn    one more than that of any earlier home
//!   node    the only node that may use it
//!   mark    the move that it was lent for, or a random number
//! ```
//!
//! Of the homes on the shelf `vm`, only the one with the highest epoch and turn counts. The others have older links to the same files.

use super::Export;
use crate::volumes::{
    VolumeError,
    error::at,
    pool::Area,
    work::{Result, crash_point, names_in, unique},
};
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::PathBuf,
};
use tokio::time::Instant;
use waifud_common::files;
use waifud_model::ids::{NodeId, VmId};

pub(super) const TEMPLATE: &str = "template.";
pub(super) const NOTE: &str = "note.";
pub(super) const LIVE: Shelf = Shelf::Of(Area::Live);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shelf {
    Of(Area),
    New,
    Trash,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Home {
    pub(super) shelf: Shelf,
    pub(super) vm: VmId,
    pub(super) epoch: u32,
    turn: u64,
    pub(super) node: NodeId,
    pub(super) mark: String,
}

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// By the last list, the oldest first.
    pub(super) homes: BTreeMap<VmId, Vec<Home>>,
    pub(super) heard: Option<Instant>,
    /// Those of the VMs that this node owns or is getting.
    pub(super) epochs: BTreeMap<VmId, u32>,
}

impl Home {
    /// None for every name that waifud does not give.
    fn parse(name: &str) -> Option<Self> {
        let [shelf, vm, epoch, turn, node, mark] = name.split('_').collect::<Vec<_>>()[..] else { return None };
        let shelf = match shelf {
            "vm" => LIVE,
            "deleted" => Shelf::Of(Area::Deleted),
            "new" => Shelf::New,
            "trash" => Shelf::Trash,
            _ => Shelf::Of(Area::Moved(shelf.strip_prefix("moved-")?.parse().ok()?)),
        };
        let (epoch, turn, mark) = (epoch.parse().ok()?, turn.parse().ok()?, mark.to_owned());
        let home = Self { shelf, vm: vm.parse().ok()?, epoch, turn, node: node.parse().ok()?, mark };
        (home.to_string() == name).then_some(home)
    }

    pub(super) const fn age(&self) -> (u32, u64) {
        (self.epoch, self.turn)
    }
}

impl fmt::Display for Home {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shelf, vm, epoch, turn, node, mark } = self;
        match shelf {
            Shelf::Of(Area::Live) => f.write_str("vm"),
            Shelf::Of(Area::Deleted) => f.write_str("deleted"),
            Shelf::Of(Area::Moved(id)) => write!(f, "moved-{id}"),
            Shelf::New => f.write_str("new"),
            Shelf::Trash => f.write_str("trash"),
        }?;
        write!(f, "_{vm}_{epoch}_{turn}_{node}_{mark}")
    }
}

/// These go by the last list.
impl Export {
    pub(super) fn path(&self, home: &Home) -> PathBuf {
        self.dir.join(home.to_string())
    }

    pub(super) fn homes(&self, vm: VmId) -> Vec<Home> {
        self.memory.lock().homes.get(&vm).cloned().unwrap_or_default()
    }

    /// The home that counts, whichever node it is named for.
    pub(super) fn newest(&self, vm: VmId) -> Option<Home> {
        self.homes(vm).into_iter().rfind(|home| home.shelf == LIVE)
    }

    /// This node's home of a VM, even if it has lent its files.
    pub(super) fn own(&self, area: Area, vm: VmId) -> Option<Home> {
        self.homes(vm).into_iter().rfind(|home| (home.shelf, home.node) == (Shelf::Of(area), self.node))
    }

    /// The same, if this node may change it.
    pub(super) fn held(&self, area: Area, vm: VmId) -> Option<Home> {
        self.own(area, vm).filter(|own| area != Area::Live || self.newest(vm).as_ref() == Some(own))
    }

    /// The home by which another node has taken a VM from this one, or has begun to.
    pub(super) fn successor(&self, vm: VmId) -> Option<Home> {
        let expected = self.memory.lock().epochs.get(&vm).copied();
        let epoch = expected.max(self.own(Area::Live, vm).map(|own| own.epoch))?;
        let counts = |home: &Home| matches!(home.shelf, LIVE | Shelf::New) && home.node != self.node;
        self.homes(vm).into_iter().rfind(|home| counts(home) && home.epoch > epoch)
    }

    /// A name for this node's next home of a VM.
    pub(super) fn next(&self, shelf: Shelf, vm: VmId) -> Home {
        let homes = self.homes(vm);
        let own = homes.iter().filter(|home| home.node == self.node).map(|home| home.epoch).max();
        let epoch = own.max(self.memory.lock().epochs.get(&vm).copied()).unwrap_or(0);
        let turn = homes.iter().map(|home| home.turn + 1).max().unwrap_or(0);
        Home { shelf, vm, epoch, turn, node: self.node, mark: unique()[..8].to_owned() }
    }
}

/// These block, and list the homes again when they have changed one.
impl Export {
    pub(super) fn list(&self) -> Result<()> {
        let _turn = self.listing.lock();
        let heard = Instant::now();
        // A share that is not mounted must not pass for an empty one.
        let entries = fs::read_dir(&self.dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut homes = BTreeMap::<_, Vec<_>>::new();
        for entry in entries.map_err(at("list", &self.dir))? {
            if let Some(home) = entry.file_name().to_str().and_then(Home::parse) {
                homes.entry(home.vm).or_default().push(home);
            }
        }
        homes.values_mut().for_each(|homes| homes.sort_by_key(Home::age));
        let mut memory = self.memory.lock();
        (memory.homes, memory.heard) = (homes, Some(heard));
        Ok(())
    }

    /// Fails if the VM's home is another node's, or is becoming that.
    pub(super) fn check_held(&self, vm: VmId) -> Result<()> {
        self.list()?;
        let other = self.successor(vm).or(self.newest(vm).filter(|home| home.node != self.node));
        other.map_or(Ok(()), |home| Err(VolumeError::HeldElsewhere(self.path(&home).display().to_string())))
    }

    pub(super) fn add(&self, home: Home) -> Result<Home> {
        crash_point(home.vm)?;
        let path = self.path(&home);
        // QEMU's account opens the disks by name.
        let created = fs::DirBuilder::new().mode(0o711).create(&path).and_then(|()| files::sync(&self.dir));
        created.map_err(at("create", &path))?;
        self.list().map(|()| home)
    }

    /// This node's home of a VM, which is created if it has none.
    pub(super) fn provide(&self, area: Area, vm: VmId) -> Result<Home> {
        if area == Area::Live {
            self.check_held(vm)?;
        }
        self.own(area, vm).map_or_else(|| self.add(self.next(Shelf::Of(area), vm)), Ok)
    }

    /// Makes a complete new home the one that counts.
    pub(super) fn publish(&self, home: &Home) -> Result<Home> {
        crash_point(home.vm)?;
        let (old, new) = (self.path(home), Home { shelf: LIVE, ..home.clone() });
        files::rename(&old, &self.path(&new)).map_err(at("rename", &old))?;
        self.list().map(|()| new)
    }

    /// The inodes of a home's files, without unfinished ones and those that NFS has renamed while they were open.
    pub(super) fn inodes(&self, home: &Home) -> Result<BTreeMap<String, u64>> {
        let dir = self.path(home);
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(&dir).map_err(at("list", &dir))? {
            let entry = entry.map_err(at("list", &dir))?;
            if let Some(name) = entry.file_name().to_str().filter(|name| !name.starts_with('.')) {
                found.insert(name.to_owned(), entry.metadata().map_err(at("look at", &entry.path()))?.ino());
            }
        }
        Ok(found)
    }

    /// Links the files of a home whose names begin like this into another one, unless it has those names.
    pub(super) fn link(&self, from: &Home, to: &Home, beginning: &str) -> Result<()> {
        let (old, new) = (self.path(from), self.path(to));
        let present = names_in(&new)?;
        for name in self.inodes(from)?.keys().filter(|name| name.starts_with(beginning) && !present.contains(name)) {
            crash_point(from.vm)?;
            fs::hard_link(old.join(name), new.join(name)).map_err(at("link", &old.join(name)))?;
        }
        files::sync(&new).map_err(at("write", &new))
    }

    /// Deletes a home. It is renamed first, so no node takes a part of it for the whole. A node may still reach a renamed
    /// directory by its handle, but not a deleted one.
    pub(super) fn discard(&self, home: &Home) -> Result<()> {
        use io::ErrorKind::{DirectoryNotEmpty, NotFound, StaleNetworkFileHandle};
        let trash = self.path(&Home { shelf: Shelf::Trash, ..home.clone() });
        crash_point(home.vm)?;
        match files::rename(&self.path(home), &trash).and_then(|()| fs::remove_dir_all(&trash)) {
            // Another node deletes it too. Or NFS keeps a file that is still open here, and a sweep deletes the rest.
            Err(error) if matches!(error.kind(), NotFound | StaleNetworkFileHandle | DirectoryNotEmpty) => Ok(()),
            removed => removed.map_err(at("remove", &trash)),
        }?;
        self.list()
    }

    /// Deletes the homes that this one has replaced. That must not happen while a move for which it was lent can be undone.
    pub(super) fn discard_before(&self, newest: &Home) -> Result<()> {
        let is_replaced =
            |home: &&Home| matches!(home.shelf, LIVE | Shelf::New | Shelf::Trash) && home.age() < newest.age();
        self.homes(newest.vm).iter().filter(is_replaced).try_for_each(|home| self.discard(home))
    }
}
