//! Lists for the doctor the disks on this node that none of its VMs uses. They are kept until a user asks for their deletion, because they
//! may be the only copy of some data.

use super::storage::NodeStorage;
use async_trait::async_trait;
use std::{collections::BTreeSet, error::Error, path::PathBuf};
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::{
    Handle,
    state::{BySubject, EventQuery, ReadError, SubjectKey, View},
};
use waifud_control::ports::Probe;
use waifud_model::{
    event::Subject,
    ids::{NodeId, VmId},
    name::PoolName,
    size::ByteSize,
    storage::{Ahead, Lead},
};
use waifud_storage::volumes::DiskFile;
use waifud_vms::{ahead::Notes, backups::unfinished};

/// Maximum number of disks to list; the rest is only counted.
const SHOWN: usize = 10;
const ADOPT: &str = "waifuctl adopt";

#[derive(Debug, Clone)]
pub(crate) struct UnusedDisks {
    pub(crate) me: NodeId,
    pub(crate) storage: NodeStorage,
    pub(crate) consensus: Handle,
    /// The directory with the notes of restores and boot tests.
    pub(crate) restoring: PathBuf,
}

/// The cluster's record of a VM that has disks here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Owner {
    Here(String),
    Elsewhere(String),
    /// A failover has given it to another node.
    Replaced(String),
    /// It moved to another node without this disk.
    Left(String),
    /// The cluster has no record of it. Its last name, if an event still contains it.
    Unknown(Option<String>),
    /// The cluster has no record of it, but this node has one that a user can adopt.
    Adoptable(String),
    /// It was deleted, and its disks will be too.
    Deleted,
}

impl Owner {
    fn of(view: &View<'_>, notes: &Notes, me: NodeId, vm: VmId) -> Result<Self, ReadError> {
        Ok(match view.vm(vm)? {
            Some(record) if record.node == me || record.any_replica_on(me).is_some() => {
                Self::Here(record.name.to_string())
            }
            // It has moved here, which an older state does not know.
            Some(record) if view.ahead(vm)?.is_some_and(|ahead| ahead.vm.node == me) => {
                Self::Here(record.name.to_string())
            }
            Some(record) if record.moves.epoch > 0 => Self::Replaced(record.name.to_string()),
            Some(record) => Self::Elsewhere(record.name.to_string()),
            None if let Some(Ahead { vm, lead: Lead::Disks }) = view.ahead(vm)? => Self::Adoptable(vm.name.to_string()),
            None if let Some(vm) = notes.unrecorded(view, vm)? => Self::Unknown(Some(vm.name.to_string())),
            None if view.was_deleted(vm)? => Self::Deleted,
            None => Self::Unknown(last_name(view, vm)?),
        })
    }

    fn of_disk(view: &View<'_>, notes: &Notes, me: NodeId, disk: &DiskFile) -> Result<Self, ReadError> {
        let owner = Self::of(view, notes, me, disk.vm)?;
        let (Self::Unknown(None), Some(vm)) = (&owner, disk.left_by) else { return Ok(owner) };
        Ok(match Self::of(view, notes, me, vm)?.name() {
            Some(name) => Self::Left(name.to_owned()),
            None => Self::Unknown(last_name(view, vm)?),
        })
    }

    /// Its present or last known name.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Here(name)
            | Self::Elsewhere(name)
            | Self::Replaced(name)
            | Self::Left(name)
            | Self::Adoptable(name) => Some(name),
            Self::Unknown(name) => name.as_deref(),
            Self::Deleted => None,
        }
    }

    /// Why no VM uses one of its disks. None if a VM does. `is_kept`: the disk was detached or replaced.
    pub(crate) fn why_unused(&self, is_kept: bool) -> Option<String> {
        Some(match self {
            Self::Deleted => return None,
            Self::Here(_) if !is_kept => return None,
            Self::Here(name) => format!("VM {name} no longer uses it"),
            Self::Elsewhere(name) => format!("VM {name} is on another node"),
            Self::Replaced(name) => format!("VM {name} has failed over, and this may have its lost writes"),
            Self::Left(name) => format!("VM {name} left it here when it moved"),
            Self::Unknown(Some(name)) => format!("last known as VM {name}"),
            Self::Adoptable(name) => format!("last known as VM {name}, which {ADOPT} brings back"),
            Self::Unknown(None) => "of an unknown VM".to_owned(),
        })
    }
}

fn last_name(view: &View<'_>, vm: VmId) -> Result<Option<String>, ReadError> {
    let subject = Some(BySubject::Keys(vec![SubjectKey::Vm(vm)]));
    let last = view.events(&EventQuery { subject, ..EventQuery::last(1) })?;
    Ok(last.first().map(|event| &event.subject).map(Subject::name))
}

/// The disks that no VM of this node uses, each with the reason.
fn unused(disks: &[(DiskFile, Owner)]) -> Vec<(String, ByteSize)> {
    // Removed disks expire by themselves.
    let lasting = disks.iter().filter(|(disk, _)| disk.removed_at.is_none());
    let with_reason = lasting.filter_map(|(disk, owner)| Some((disk, owner.why_unused(disk.is_kept)?)));
    with_reason.map(|(disk, why)| (format!("{} ({}, {why})", disk.name(), disk.size), disk.size)).collect()
}

impl UnusedDisks {
    /// All disks here, except those of deleted VMs, and their owners.
    pub(crate) async fn examine(&self) -> Result<Vec<(DiskFile, Owner)>, Box<dyn Error + Send + Sync>> {
        let jobs = self.storage.jobs().await?;
        let disks = jobs.pools.inventory().await?;
        let (me, notes) = (self.me, jobs.notes.clone());
        let owned = self.consensus.read(move |view| {
            disks.into_iter().map(|disk| Owner::of_disk(view, &notes, me, &disk).map(|owner| (disk, owner))).collect()
        });
        let mut owned: Vec<(DiskFile, Owner)> = owned.await?;
        // What a move, a restore or a boot test still has to complete or remove is not for users to attach or delete.
        let restoring = unfinished(&self.restoring);
        let is_under_way = |vm| jobs.moves.of(vm).is_some() || restoring.contains(&vm);
        owned.retain(|(disk, owner)| matches!(owner, Owner::Here(_)) || !is_under_way(disk.vm));
        // Nor is an image on Ceph that the VM's node has not renamed yet, after a failover or a move that was undone. It is the
        // VM's only disk.
        owned.retain(|(disk, owner)| {
            let is_in_use = matches!((owner, disk.is_kept), (Owner::Replaced(_), _) | (Owner::Elsewhere(_), false));
            !(is_in_use && jobs.pools.is_shared(&disk.pool))
        });
        Ok(owned)
    }
}

const USE_OR_DELETE: &str = "give one to a VM of this node: waifuctl disk attach VM NAME FILE. Save one: waifuctl disk export FILE \
                             --to saved.qcow2. Delete the others: waifuctl disk delete FILE";

fn judge(disks: &[(DiskFile, Owner)]) -> Finding {
    let unused = unused(disks);
    if unused.is_empty() {
        return Finding::well(Check::Disks, "every VM disk here is used by a VM of this node");
    }
    let total: ByteSize = unused.iter().map(|(_, size)| *size).sum();
    let shown: Vec<_> = unused.iter().take(SHOWN).map(|(disk, _)| disk.as_str()).collect();
    let more = unused.len().saturating_sub(SHOWN);
    let more = if more == 0 { String::new() } else { format!(", and {more} more") };
    Finding::warning(
        Check::Disks,
        match unused.len() {
            1 => format!("1 disk that no VM of this node uses takes {total}: {}", shown.join(", ")),
            count => format!("{count} disks that no VM of this node uses take {total}: {}{more}", shown.join(", ")),
        },
        "no user asked for their deletion, so waifud keeps them: they may hold the only copy of a VM's data",
        if disks.iter().any(|(_, owner)| matches!(owner, Owner::Adoptable(_))) {
            ADOPT.to_owned()
        } else if disks.iter().any(|(_, owner)| matches!(owner, Owner::Replaced(_))) {
            format!("turn lost writes into a snapshot: waifuctl replicate VM --to THIS-NODE. Or {USE_OR_DELETE}")
        } else {
            USE_OR_DELETE.to_owned()
        },
    )
}

/// What this node would lose if it left a shared directory now. No other list shows the pools of snapshots and replicas.
fn remains(pool: &PoolName, disks: &[(DiskFile, Owner)]) -> Option<Finding> {
    let line = |(disk, owner): &(DiskFile, Owner)| match owner.name().filter(|_| !disk.is_kept) {
        Some(name) if disk.which.is_some() => format!("disks of {name}"),
        Some(name) => format!("snapshots or a replica of {name}"),
        None => disk.name(),
    };
    let all = Vec::from_iter(disks.iter().filter(|(disk, _)| disk.pool == *pool).map(line).collect::<BTreeSet<_>>());
    (!all.is_empty()).then(|| {
        Finding::warning(
            Check::Disks,
            format!("this node still has in the shared pool {pool}: {}", all.join(", ")),
            "it cannot use them any more once it leaves that pool",
            "unless it is the node that keeps the pool, move or delete them first (storage.md)",
        )
    })
}

#[async_trait]
impl Probe for UnusedDisks {
    fn check(&self) -> Check {
        Check::Disks
    }

    async fn findings(&self) -> Vec<Finding> {
        let look = async {
            let disks = self.examine().await?;
            let pools = self.storage.jobs().await?.pools.statuses().await;
            let shared =
                pools.iter().filter(|pool| pool.is_shared).filter_map(|pool| remains(&pool.settings.name, &disks));
            Ok::<_, Box<dyn Error + Send + Sync>>(shared.chain([judge(&disks)]).collect())
        };
        look.await.unwrap_or_else(|error| vec![Finding::unknown(Check::Disks, error.to_string())])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_api::doctor::Verdict;
    use waifud_model::time::Timestamp;

    #[test]
    fn disks_without_a_vm_are_listed_with_their_last_owner() {
        let vm = |n: u8| VmId::from_random([n; 16]);
        let disk = |n: u8, is_kept| DiskFile {
            left_by: None,
            removed_at: None,
            is_deleted: false,
            pool: Default::default(),
            which: Some(waifud_storage::volumes::Which::Root(1)),
            vm: vm(n),
            path: format!("/volumes/{}.qcow2", vm(n)).into(),
            size: ByteSize::gib(1),
            changed_at: Timestamp(0),
            is_kept,
        };
        let name = || "web-1".to_owned();
        let owner = |n| match n {
            1 => Owner::Here(name()),
            2 => Owner::Unknown(Some(name())),
            3 => Owner::Deleted,
            _ => Owner::Unknown(None),
        };
        let owned = |n, is_kept| (disk(n, is_kept), owner(n));
        let well = judge(&[owned(1, false), owned(3, false)]);
        assert_eq!(well.verdict, Verdict::Well, "{well:?}");
        let found = judge(&[owned(1, false), owned(1, true), owned(2, false), owned(4, false)]);
        assert_eq!(
            found.seen,
            format!(
                "3 disks that no VM of this node uses take 3 GiB: {}.qcow2 (1 GiB, VM web-1 no longer uses it), \
                 {}.qcow2 (1 GiB, last known as VM web-1), {}.qcow2 (1 GiB, of an unknown VM)",
                vm(1),
                vm(2),
                vm(4)
            )
        );
        assert!(found.remedy.is_some_and(|remedy| remedy.contains("waifuctl disk attach")));
        let adoptable = judge(&[owned(4, false), (disk(5, false), Owner::Adoptable(name()))]);
        assert_eq!(adoptable.remedy.as_deref(), Some(ADOPT));
    }
}
