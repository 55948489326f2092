//! Collects the input for placement, and converts its decision for the API.

use crate::{
    app::App,
    caller::Caller,
    ports::{Observed, Observer, PoolReadings},
    problem::Failure,
};
use axum::body::Body;
use http::Request;
use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};
use waifud_api::{problem::NodeEvidence, vm::Placement};
use waifud_consensus::state::{ReadError, View, VmBrief};
use waifud_model::{
    command::Actor,
    digest::Blake3,
    failover::is_on_ceph,
    ids::{NodeId, VmId},
    level,
    name::{NodeName, PoolName},
    node::{Node, Platform},
    placement::{Candidate, Decision, NodeRejection, PlacementError, QEMU_MEMORY, Reserved, group, is_in_group},
    scope::Scope,
    size::ByteSize,
    storage::{PoolHealth, PoolReading},
    template::TemplateVersion,
    token::Role,
    vm::{Phase, Vm, VmSpec},
};

/// Images up to this size are fetched from another node within about a second, so it does not matter which nodes have
/// them.
const SMALL_IMAGE: ByteSize = ByteSize::mib(100);

/// How long the chosen node may take to answer. Gossip takes a few seconds to notice that a node is off.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The nodes in the replica, and the capacity allocated on each.
#[derive(Debug)]
pub(crate) struct ClusterNodes {
    nodes: Vec<Node>,
    reserved: BTreeMap<NodeId, Reserved>,
}

impl ClusterNodes {
    /// Reads both in one transaction.
    pub(crate) fn read(view: &View<'_>) -> Result<Self, ReadError> {
        Ok(Self { nodes: view.nodes()?, reserved: view.reserved_by_node()? })
    }

    /// What all nodes can give to guests.
    pub(crate) fn common_platform(&self) -> Platform {
        Platform::common(&self.nodes)
    }

    pub(crate) fn with_subnet_of(&self, address: Ipv4Addr) -> Option<NodeName> {
        self.nodes.iter().find(|node| node.subnet.contains(&address)).map(|node| node.name.clone())
    }

    /// The candidates for a VM that uses the image `version`. The answering node counts as alive.
    pub(crate) fn candidates(&self, here: NodeId, observed: &Observed, version: Blake3) -> Vec<Candidate> {
        let candidate = |node: &Node| Candidate {
            id: node.id,
            name: node.name.clone(),
            alive: node.id == here || observed.takes_part(node.id),
            cordoned: node.cordoned,
            capacity: node.capacity.clone(),
            platform: node.platform.clone().unwrap_or_default(),
            reserved: self.reserved.get(&node.id).copied().unwrap_or_default(),
            labels: node.labels.clone(),
            has_template: observed.seen(node.id).is_some_and(|seen| seen.images.contains(&version)),
            group_count: 0,
            misfit: None,
        };
        self.nodes.iter().map(candidate).collect()
    }

    /// Adds what depends on the VM: whether a node has its pools, devices and VLANs, and how many VMs of its group the node
    /// has, apart from the one that it `replaces`.
    pub(crate) async fn fit_to(
        &self,
        app: &App,
        candidates: &mut [Candidate],
        spec: &VmSpec,
        replaces: Option<VmId>,
    ) -> Result<(), Failure> {
        let mut members: BTreeMap<NodeId, u32> = BTreeMap::new();
        if let Some(group) = group(spec) {
            for VmBrief { vm, .. } in app.consensus.read(|view| view.vms_brief()).await? {
                if vm.phase == Phase::Live && Some(vm.id) != replaces && is_in_group(&vm.spec.labels, &group) {
                    *members.entry(vm.node).or_default() += 1;
                }
            }
        }
        let is_plain = spec.failover.is_manual() && spec.disks().all(|(pool, _)| pool.is_default());
        let has_devices = !spec.hardware.devices.is_empty();
        for (node, candidate) in self.nodes.iter().zip(candidates) {
            let id = node.id;
            candidate.group_count = members.get(&id).copied().unwrap_or_default();
            let mut misfit = None;
            if !is_plain {
                let (node, spec) = (node.clone(), spec.clone());
                misfit = app.consensus.read(move |view| view.pool_misfit(&node, replaces, None, &spec)).await?;
            }
            let lacking = if has_devices {
                let (node, spec) = (node.clone(), spec.clone());
                app.consensus.read(move |view| view.host_misfit(&node, replaces, None, &spec)).await?
            } else {
                node.host.misfits(spec).into_iter().next()
            };
            let misfit = misfit.or(lacking.map(|lacking| lacking.why));
            // A VM that is on Ceph already needs no more room there.
            let readings = app.observer.pools(id);
            let is_there = |pool: &PoolName| {
                let is_usable = readings.get(pool).is_some_and(|reading| reading.health != PoolHealth::Unavailable);
                replaces.is_some() && is_on_ceph(&node.pools, pool) && is_usable
            };
            let pools = spec.disks().map(|(pool, _)| pool).filter(|pool| !is_there(pool));
            // A pool that has never worked is missing in the node's record.
            let unrecorded = spec.disks().map(|(pool, _)| pool).filter(|pool| !node.pools.contains_key(*pool));
            let misfit = unhealthy_pool(&readings, unrecorded).or(misfit);
            candidate.misfit = misfit.or_else(|| unhealthy_pool(&readings, pools));
        }
        Ok(())
    }
}

/// Why one of these pools takes no new disks, as the continuation of a sentence that begins with the node's name.
pub(super) fn unhealthy_pool<'a>(
    readings: &PoolReadings,
    mut pools: impl Iterator<Item = &'a PoolName>,
) -> Option<String> {
    pools.find_map(|pool| match readings.get(pool)? {
        PoolReading { is_shared: true, .. } => {
            Some(format!("takes no new disks in pool {pool}, whose directory is shared; see waifuctl doctor"))
        }
        PoolReading { health: PoolHealth::Ok | PoolHealth::Degraded, .. } => None,
        PoolReading { health: PoolHealth::Unavailable, .. } => {
            Some(format!("cannot use pool {pool}; see waifuctl doctor"))
        }
        PoolReading { free, .. } => Some(format!("has {free} free in pool {pool}, which is less than its reserve")),
    })
}

/// The obstacle and its remedy if a node has the directory of a VM's disks as a pool too, and does not know that. It would
/// take the VM's files for its own copies.
pub(super) async fn unaware_sharer(app: &App, vm: &Vm, other: NodeId) -> Result<Option<(String, String)>, Failure> {
    let is_shared = |node, pool: &PoolName| app.observer.pools(node).get(pool).is_some_and(|reading| reading.is_shared);
    let shared: Vec<_> = vm.spec.disks().map(|(pool, _)| pool).filter(|pool| is_shared(vm.node, pool)).collect();
    if shared.is_empty() || app.consensus.applied().borrow().level >= level::FOURTH {
        return Ok(None);
    }
    let owner = vm.node;
    let nodes = app.consensus.read(move |view| Ok(view.node(owner)?.zip(view.node(other)?))).await?;
    let Some((owner, Node { name, pools, .. })) = nodes else { return Ok(None) };
    let ids: Vec<_> = shared.iter().filter_map(|pool| Some(&owner.pools.get(*pool)?.id)).collect();
    let is_unaware = pools.iter().any(|(pool, record)| ids.contains(&&record.id) && !is_shared(other, pool));
    Ok(is_unaware.then(|| {
        let why =
            format!("{name} shares the directory with the disks of {}, and its waifud could delete them", vm.name);
        (why, format!("upgrade {name} first"))
    }))
}

/// Excludes nodes whose disk is full of other data than VM disks. An image could not be fetched to them, and the VM's
/// disk could not grow.
pub(crate) fn leave_out_full(candidates: &mut [Candidate], observer: &dyn Observer, image: &TemplateVersion) {
    for candidate in candidates {
        let needed = if candidate.has_template { ByteSize::ZERO } else { image.size };
        if observer.image_room(candidate.id).is_some_and(|room| room <= needed) {
            candidate.capacity.disk = candidate.reserved.disk;
        }
    }
}

/// Removes the advantage of nodes that already have a small image.
pub(crate) fn ignore_small_image(candidates: &mut [Candidate], image: &TemplateVersion) {
    if image.size <= SMALL_IMAGE {
        candidates.iter_mut().for_each(|candidate| candidate.has_template = false);
    }
}

/// Counts what a new VM takes as apply does since feature level 2: also the memory of QEMU, and no CPUs if the VM stays
/// off.
pub(crate) fn count_at_level(candidates: &mut [Candidate], feature_level: u32, starts: bool) {
    if feature_level < level::SECOND {
        return;
    }
    for Candidate { capacity, reserved, .. } in candidates {
        reserved.memory = reserved.memory + QEMU_MEMORY;
        if !starts {
            (reserved.cpus, capacity.cpus) = (0, u32::MAX);
        }
    }
}

/// Chooses a node that answers. One that has just been switched off may still count as alive.
pub(crate) async fn on_answering_node(
    app: &App,
    candidates: &mut [Candidate],
    place: impl Fn(&[Candidate]) -> Result<Decision, PlacementError>,
) -> Result<Decision, PlacementError> {
    loop {
        let decision = with_libvirt_if_possible(app.observer.as_ref(), candidates, &place)?;
        if decision.node == app.node || app.placing.answers(decision.node, answers(app, decision.node)).await {
            return Ok(decision);
        }
        tracing::info!(node = %decision.name, "the node that was chosen for a VM does not answer");
        let silent = candidates.iter_mut().filter(|candidate| candidate.id == decision.node);
        silent.for_each(|candidate| candidate.alive = false);
    }
}

/// A node whose libvirt is down gets only a VM that fits nowhere else.
fn with_libvirt_if_possible(
    observer: &dyn Observer,
    candidates: &[Candidate],
    place: impl Fn(&[Candidate]) -> Result<Decision, PlacementError>,
) -> Result<Decision, PlacementError> {
    let is_down = |candidate: &Candidate| observer.is_libvirt_down(candidate.id);
    if !candidates.iter().any(is_down) {
        return place(candidates);
    }
    let mut marked = candidates.to_vec();
    for candidate in marked.iter_mut().filter(|candidate| is_down(candidate)) {
        candidate.misfit = Some("cannot reach its libvirt; see waifuctl doctor".to_owned());
    }
    place(&marked).or_else(|_| {
        let decision = place(candidates)?;
        Ok(Decision { reason: format!("{}; the VM waits until libvirt is back there", decision.reason), ..decision })
    })
}

pub(super) async fn answers(app: &App, node: NodeId) -> bool {
    let caller = Caller { actor: Actor::Node(app.node), role: Role::Viewer, scope: Scope::default() };
    let Ok(request) = Request::get("/healthz").body(Body::empty()) else { return false };
    matches!(tokio::time::timeout(ANSWERS_WITHIN, app.forward(node, &caller, request)).await, Ok(Ok(_)))
}

pub(crate) fn wire(decision: &Decision) -> Placement {
    let evidence =
        |(node, why): &(_, NodeRejection)| NodeEvidence { node: Clone::clone(node), reason: why.to_string() };
    Placement {
        node: decision.name.clone(),
        reason: decision.reason.clone(),
        rejected: decision.rejected.iter().filter(|(_, why)| *why != NodeRejection::NotAsked).map(evidence).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::sync::watch;
    use waifud_model::{
        name::TemplateName,
        node::{Arch, Capacity},
        template::{ImageFormat, Source},
        time::Timestamp,
    };

    /// The free space that each node reports, in MiB.
    #[derive(Debug)]
    struct Rooms(BTreeMap<NodeId, u64>);

    impl Observer for Rooms {
        fn observed(&self) -> watch::Receiver<Arc<Observed>> {
            watch::channel(Arc::default()).1
        }

        fn image_room(&self, node: NodeId) -> Option<ByteSize> {
            self.0.get(&node).copied().map(ByteSize::mib)
        }
    }

    fn image(mib: u64) -> TemplateVersion {
        TemplateVersion {
            template: TemplateName::new("t").unwrap(),
            version: Blake3::of(b"t"),
            sha256: waifud_model::digest::Sha256([0; 32]),
            size: ByteSize::mib(mib),
            virtual_size: ByteSize::gib(1),
            format: ImageFormat::Qcow2,
            source: Source::Upload,
            origin: NodeId::from_random(1),
            added_at: Timestamp(0),
            sha512: None,
            converted: None,
            reserved_until: None,
            system: Default::default(),
        }
    }

    fn candidate(id: NodeId, has_template: bool) -> Candidate {
        Candidate {
            misfit: None,
            id,
            name: NodeName::new("n").unwrap(),
            alive: true,
            cordoned: false,
            capacity: Capacity {
                cpus: 4,
                threads: 4,
                memory: ByteSize::gib(4),
                disk: ByteSize::gib(100),
                arch: Arch::X86_64,
                kvm: true,
                bridges: Vec::new(),
            },
            platform: Platform::default(),
            reserved: Reserved { cpus: 4, disk: ByteSize::gib(10), ..Reserved::default() },
            labels: Default::default(),
            has_template,
            group_count: 0,
        }
    }

    #[test]
    fn small_image_gives_its_nodes_no_advantage() {
        for (mib, matters) in [(13, false), (400, true)] {
            let mut candidates = [candidate(NodeId::from_random(1), true)];
            ignore_small_image(&mut candidates, &image(mib));
            assert_eq!(candidates[0].has_template, matters);
        }
    }

    #[test]
    fn stopped_vm_fits_on_a_node_without_cpus_since_the_second_level() {
        let fits = |feature_level, starts, memory| {
            let mut candidates = [candidate(NodeId::from_random(1), true)];
            count_at_level(&mut candidates, feature_level, starts);
            let [Candidate { capacity, reserved, .. }] = &candidates;
            waifud_model::placement::shortages(capacity, reserved, 1, memory, ByteSize::gib(1)).is_empty()
        };
        assert!(fits(level::SECOND, false, ByteSize::gib(1)));
        assert!(!fits(level::SECOND, true, ByteSize::gib(1)) && !fits(level::FIRST, false, ByteSize::gib(1)));
        assert!(!fits(level::SECOND, false, ByteSize::gib(4)), "QEMU needs memory too");
    }

    #[test]
    fn nodes_without_space_for_the_image_are_excluded() {
        let [silent, roomy, small, holder, full] = [1, 2, 3, 4, 5].map(NodeId::from_random);
        let rooms = Rooms([(roomy, 101), (small, 100), (holder, 1), (full, 0)].into());
        let mut candidates = [silent, roomy, small, holder, full].map(|id| candidate(id, id == holder || id == full));
        leave_out_full(&mut candidates, &rooms, &image(100));
        let left = candidates.map(|candidate| candidate.capacity.disk > candidate.reserved.disk);
        assert_eq!(left, [true, true, false, true, false]);
    }
}
