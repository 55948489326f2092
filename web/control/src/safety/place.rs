//! Chooses the node for a replica that no person waits for: a few at a time, and never into a pool's reserve.

use crate::{
    Control,
    alerts::listed,
    error::{ControlError, failure_of},
    placement::{
        candidates::{self, Need},
        judge,
        planned::Planned,
    },
    ports::{PoolReadings, draw},
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_model::{
    failover::is_shareable,
    ids::{NodeId, TaskId, VmId},
    name::PoolName,
    placement::{self, Candidate, NodeRejection, PlacementError, Request},
    replica::Replica,
    safety::Place,
    size::ByteSize,
    storage::NodePools,
    vm::{Phase, Vm},
};

/// How many first copies a node sends at once, and how many it receives.
const AT_ONCE: usize = 2;
/// More nodes than this with the same reason are only counted.
const NAMED: usize = 3;

#[derive(Debug)]
pub(super) enum Placed {
    On(Place),
    /// Other copies must be complete first.
    Later,
    Nowhere(String),
}

/// A replica whose first copy is on its way.
#[derive(Debug)]
struct FirstCopy {
    owner: NodeId,
    /// The most that it can take in each pool.
    disks: Vec<(PoolName, ByteSize)>,
    /// When this node has first seen it.
    since: Instant,
}

/// The first copies of the whole cluster.
#[derive(Debug, Default)]
pub(super) struct Copies {
    all: BTreeMap<(VmId, NodeId), FirstCopy>,
    /// The memory that is allocated on each node, with these copies. None until this round has read them.
    read: Option<BTreeMap<NodeId, ByteSize>>,
    has_waiting: bool,
}

impl Copies {
    pub(super) fn begin_round(&mut self) {
        (self.read, self.has_waiting) = (None, false);
    }

    /// Whether a VM has had to wait for other copies in this round.
    pub(super) const fn has_waiting(&self) -> bool {
        self.has_waiting
    }

    /// Counts a replica that this node has just had recorded.
    pub(super) fn add(&mut self, vm: &Vm, replica: &Replica) {
        self.all.insert((vm.id, replica.node), FirstCopy::of(vm, Instant::now()));
        let allocated = self.read.iter_mut().filter_map(|read| read.get_mut(&replica.node));
        allocated.for_each(|memory| *memory = *memory + vm.spec.memory_taken());
    }

    /// This reads all VMs, so a round does it once, and only if it has a replica to place.
    async fn read(&mut self, control: &Control) -> Result<(), ControlError> {
        if self.read.is_some() {
            return Ok(());
        }
        let (vms, reserved) = control.consensus.read(|view| Ok((view.vms_brief()?, view.reserved_by_node()?))).await?;
        let (observed, before) = (control.observed(), std::mem::take(&mut self.all));
        for vm in vms.iter().map(|brief| &brief.vm).filter(|vm| vm.phase == Phase::Live) {
            for Replica { node, .. } in vm.moves.replica.iter().chain(&vm.moves.next_replica) {
                if observed.alive(*node).is_some_and(|seen| !seen.replicas.contains_key(&vm.id)) {
                    let since = before.get(&(vm.id, *node)).map_or_else(Instant::now, |known| known.since);
                    self.all.insert((vm.id, *node), FirstCopy::of(vm, since));
                }
            }
        }
        self.read = Some(reserved.into_iter().map(|(node, reserved)| (node, reserved.memory)).collect());
        Ok(())
    }

    /// A copy holds up others for at most `patience`, because it may never be complete.
    pub(super) async fn place(
        &mut self,
        control: &Control,
        vm: &Vm,
        patience: Duration,
    ) -> Result<Placed, ControlError> {
        self.read(control).await?;
        let placed = self.choose(control, vm, patience).await?;
        self.has_waiting |= matches!(placed, Placed::Later);
        Ok(placed)
    }

    async fn choose(&self, control: &Control, vm: &Vm, patience: Duration) -> Result<Placed, ControlError> {
        let recent = || self.all.iter().filter(|(_, copy)| copy.since.elapsed() < patience);
        if recent().filter(|(_, copy)| copy.owner == vm.node).count() >= AT_ONCE {
            return Ok(Placed::Later);
        }
        let (request, mut candidates) = match candidates_for(control, vm, &Planned::default()).await? {
            Ok(found) => found,
            Err(why) => return Ok(Placed::Nowhere(why)),
        };
        let used = control.disk_status.used(vm).await.map_err(failure_of(vm))?;
        let mut may_fit_later = false;
        for candidate in &mut candidates {
            let (node, pools) = (candidate.id, control.observer.pools(candidate.id));
            let incoming = self.all.iter().filter(|((_, to), _)| *to == node).flat_map(|(_, copy)| &copy.disks);
            let busy = recent().filter(|((_, to), _)| *to == node).count();
            let alone = lacking_room(&pools, &used, &[]);
            let beside = lacking_room(&pools, &used, &Vec::from_iter(incoming));
            let fits_alone = alone.is_none() && placement::obstacles(&request, candidate).is_empty();
            if fits_alone && (busy >= AT_ONCE || (busy > 0 && beside.is_some())) {
                may_fit_later = true;
                candidate.misfit = Some("is receiving other replicas".to_owned());
            } else if beside.is_some() {
                candidate.misfit = beside;
            }
        }
        // Another node might have a VM of its group.
        if may_fit_later && placement::group(&vm.spec).is_some() {
            return Ok(Placed::Later);
        }
        Ok(match judge::place(control, &judge::at_worst(&vm.spec), &request, &mut candidates).await {
            Ok(placement::Decision { node, name, .. }) => {
                let id = TaskId::from_random(u64::from_be_bytes(draw(control.random.as_ref())));
                let beside_at_most = self.read.iter().find_map(|read| read.get(&node).copied()).unwrap_or_default();
                // The command fills in the rest.
                Placed::On(Place { replica: Replica { id, node, name, every: 0, comparisons: 0 }, beside_at_most })
            }
            Err(_) if may_fit_later => Placed::Later,
            Err(refusal) => Placed::Nowhere(why_nowhere(&refusal)),
        })
    }
}

impl FirstCopy {
    fn of(vm: &Vm, since: Instant) -> Self {
        Self { owner: vm.node, disks: vm.spec.disks().map(|(pool, size)| (pool.clone(), size)).collect(), since }
    }
}

/// The nodes that could get a new replica of a VM, or why its disks allow none.
pub(super) async fn candidates_for(
    control: &Control,
    vm: &Vm,
    planned: &Planned,
) -> Result<Result<(Request, Vec<Candidate>), String>, ControlError> {
    let owner = vm.node;
    let pools = control.consensus.read(move |view| view.node(owner)).await?.map(|node| node.pools).unwrap_or_default();
    if let Some(why) = why_not_replicable(vm, &pools) {
        return Ok(Err(why));
    }
    let need = Need { starts: false, ..Need::of(vm, planned) };
    let (request, mut candidates) = candidates::others(control, vm, &vm.spec, None, need).await?;
    candidates.retain(|candidate| vm.any_replica_on(candidate.id).is_none() && !candidate.capacity.is_witness());
    Ok(Ok((request, candidates)))
}

fn why_not_replicable(vm: &Vm, pools: &NodePools) -> Option<String> {
    let name = &vm.name;
    if vm.spec.disks().any(|(pool, _)| pool.is_outside()) {
        return Some(format!("a replica needs all its disks in pools; see waifuctl disk move {name}"));
    }
    let is_partly_shared = vm.spec.disks().any(|(pool, _)| is_shareable(pools, pool));
    is_partly_shared.then(|| "only some of its disks are on Ceph or NFS, so it can have no replica".to_owned())
}

/// Why a node cannot store what a VM has `used` beside other `incoming` disks. The text has no sizes, because it is recorded.
fn lacking_room(
    pools: &PoolReadings,
    used: &BTreeMap<PoolName, ByteSize>,
    incoming: &[&(PoolName, ByteSize)],
) -> Option<String> {
    used.iter().find_map(|(name, used)| {
        let others: ByteSize = incoming.iter().filter(|(pool, _)| pool == name).map(|(_, size)| *size).sum();
        let pool = pools.get(name).filter(|pool| pool.size > ByteSize::ZERO)?;
        (*used + others + pool.reserve > pool.free).then(|| format!("has no room above the reserve of pool {name}"))
    })
}

/// Names each reason once.
pub(super) fn why_nowhere(refusal: &PlacementError) -> String {
    let PlacementError::NoneFits(rejected) = refusal else { return "no other node can keep its replica".to_owned() };
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (node, why) in rejected {
        let why = match why {
            NodeRejection::Short(short) => {
                format!(
                    "has too little {} unallocated",
                    Vec::from_iter(short.iter().map(|it| it.resource.to_string())).join(" and ")
                )
            }
            other => other.to_string(),
        };
        nodes.entry(why).or_default().push(node.to_string());
    }
    let reasons = nodes.iter().map(|(why, nodes)| match nodes.as_slice() {
        [node] => format!("{node} {why}"),
        _ => format!("each of {} {why}", listed(nodes, NAMED)),
    });
    format!("no node can keep its replica: {}", Vec::from_iter(reasons).join("; "))
}
