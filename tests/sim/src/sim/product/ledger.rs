//! What the manual has promised to the user so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use waifud_api::vm::Vm;
use waifud_model::{ids::VmId, name::DiskName};

/// The sectors of a disk that are not zeros, each by its first eight bytes. No two writes have the same.
pub(super) type Content = BTreeMap<u64, u64>;
/// The root disk has no name.
pub(super) type Disks = BTreeMap<Option<DiskName>, Content>;

/// The sector that comes from the template. Guests write the next ones.
pub(super) const TEMPLATE: u64 = 0;
/// A guest with a TPM writes this sector of its root disk once. From then on, its TPM must have the same mark.
pub(super) const SEALED: u64 = 5;

pub(super) fn sealed(disks: &Disks) -> Option<u64> {
    disks.get(&None)?.get(&SEALED).copied()
}

pub(super) fn content<'a>(sectors: impl IntoIterator<Item = (u64, &'a Vec<u8>)>) -> Content {
    let marks = sectors.into_iter().filter_map(|(at, data)| Some((at, u64::from_be_bytes(*data.first_chunk()?))));
    marks.filter(|(_, mark)| *mark != 0).collect()
}

pub(super) fn host_of(vm: &Vm) -> usize {
    vm.node.as_str().bytes().last().map_or(0, |digit| usize::from(digit - b'1'))
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) vms: BTreeMap<VmId, Promised>,
    /// Detached disks, with their hosts. They stay until they are attached.
    pub(super) detached: Vec<(usize, Content)>,
    /// Removed disks, with their VMs and the uptime of the removal. They stay as long as a deleted VM.
    pub(super) removed: Vec<(VmId, std::time::Duration, Content)>,
    /// Backups that were asked for, by their ids. They stay until they are deleted.
    pub(super) backups: BTreeMap<String, Disks>,
    /// Those that were made during a fault. Without a quorum, and after a crash, only a prune lists them.
    pub(super) made_in_trouble: BTreeSet<String>,
    /// The hosts with a full pool. They keep no deleted VMs.
    pub(super) full: BTreeSet<usize>,
    /// The hosts on which a pool has been away. If a VM's root disk was in it, a restore keeps the old disks as unclaimed ones.
    pub(super) lacked_pool: BTreeSet<usize>,
}

/// The promises about one VM.
#[derive(Debug)]
pub(super) struct Promised {
    /// As the API showed it last.
    pub(super) shown: Vm,
    pub(super) host: usize,
    /// True from the command that moves it until it is settled. Meanwhile, any host may have it.
    pub(super) is_moving: bool,
    /// All states of its disks. Its guest must read the last one, and each snapshot and backup must have one of them.
    pub(super) states: Vec<Disks>,
    /// False from a command that changes its disks until the API says that this is done. Its guest writes nothing meanwhile.
    pub(super) is_settled: bool,
    /// Whether its node has surely created its first disks. Otherwise, a deletion may leave nothing to bring back.
    pub(super) had_disks: bool,
    /// True from a restore or recreation until it is settled. Its new disks may not exist yet.
    pub(super) is_restoring: bool,
    /// Those that stay until they are deleted.
    pub(super) snapshots: BTreeMap<String, Disks>,
    /// What a restore or recreation has replaced, until a snapshot with it is listed.
    pub(super) replaced: Option<Disks>,
    /// How many scheduled snapshots and backups it has at least: a smaller rule waits for longer than a run lasts.
    pub(super) scheduled: [usize; 2],
    pub(super) deleted: Option<Deletion>,
}

/// A deletion that can be undone.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) at: Duration,
    /// Whether it had all disks of its record. If not, those count as lost after an older state is put back.
    pub(super) was_settled: bool,
    /// The VM's own schedules, which come back with it. None if that is not promised.
    pub(super) schedules: Option<[Option<usize>; 2]>,
}

impl Promised {
    pub(super) const fn may_be_on(&self, host: usize) -> bool {
        self.is_moving || self.host == host
    }

    pub(super) fn disks(&self) -> &Disks {
        &self.states[self.states.len() - 1]
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Disks)) {
        let mut disks = self.disks().clone();
        change(&mut disks);
        self.states.push(disks);
    }
}

impl Ledger {
    pub(super) fn live(&self) -> Vec<VmId> {
        self.vms.iter().filter(|(_, vm)| vm.deleted.is_none()).map(|(id, _)| *id).collect()
    }

    pub(super) fn deleted(&self) -> Vec<VmId> {
        self.vms.iter().filter(|(_, vm)| vm.deleted.is_some()).map(|(id, _)| *id).collect()
    }

    pub(super) fn add(&mut self, shown: Vm, disks: Disks) -> VmId {
        let (id, host) = (shown.id, host_of(&shown));
        let (is_settled, had_disks, is_restoring, snapshots, replaced, scheduled, deleted) = Default::default();
        let vm = Promised {
            shown,
            host,
            is_moving: false,
            states: vec![disks],
            is_settled,
            had_disks,
            is_restoring,
            snapshots,
            replaced,
            scheduled,
            deleted,
        };
        self.vms.insert(id, vm);
        id
    }
}
