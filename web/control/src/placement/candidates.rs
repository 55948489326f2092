//! Collects what placement needs to know of each node. Every choice of a node begins here.

use super::planned::Planned;
use crate::{
    Control,
    error::ControlError,
    ports::{Observer, PoolReadings},
};
use std::collections::BTreeMap;
use waifud_consensus::state::{ReadError, View, VmBrief};
use waifud_model::{
    failover::is_shareable,
    ids::{NodeId, VmId},
    labels::Label,
    name::{NodeName, PoolName},
    node::Node,
    placement::{Candidate, QEMU_MEMORY, Request, group, is_in_group},
    size::ByteSize,
    storage::{PoolHealth, PoolReading},
    template::TemplateVersion,
    vm::{Desired, Phase, Vm, VmSpec},
};

/// Images up to this size are fetched from another node within about a second, so it does not matter which nodes have
/// them.
const SMALL_IMAGE: ByteSize = ByteSize::mib(100);

/// What a node is wanted for.
#[derive(Debug, Clone, Default)]
pub struct Need {
    pub starts: bool,
    /// It is for a VM that should run, even if nothing starts there, as with a replica.
    pub is_for_running: bool,
    /// The VM that moves, or that a restore replaces. It does not count in its own group.
    pub replaces: Option<VmId>,
    /// The chosen node is asked for its room, because it may be able to free some.
    pub asks_for_room: bool,
    /// The VM gets an address of the chosen node's subnet.
    pub takes_address: bool,
    pub planned: Planned,
    /// How many VMs of its group each node has, if the caller has read all VMs already.
    pub members: Option<BTreeMap<NodeId, u32>>,
}

impl Need {
    pub fn of(vm: &Vm, planned: &Planned) -> Self {
        Self {
            starts: vm.desired != Desired::Stopped,
            is_for_running: vm.desired != Desired::Stopped,
            replaces: Some(vm.id),
            asks_for_room: false,
            takes_address: false,
            planned: planned.clone(),
            members: None,
        }
    }
}

/// All nodes as candidates for a VM, and their records. The answering node counts as alive.
pub async fn all(control: &Control, spec: &VmSpec, need: Need) -> Result<(Vec<Candidate>, Vec<Node>), ControlError> {
    let owned = control.clone();
    let spec = spec.clone();
    Ok(control.consensus.read(move |view| read(&owned, view, &spec, &need)).await?)
}

/// What a VM with this specification asks of another node, and the nodes to choose from: all but its own, or only `to`.
pub async fn others(
    control: &Control,
    vm: &Vm,
    spec: &VmSpec,
    to: Option<NodeName>,
    need: Need,
) -> Result<(Request, Vec<Candidate>), ControlError> {
    let (mut candidates, _) = all(control, spec, need).await?;
    let arch = candidates.iter().find(|candidate| candidate.id == vm.node).map(|here| here.capacity.arch);
    candidates.retain(|candidate| candidate.id != vm.node && to.as_ref().is_none_or(|to| *to == candidate.name));
    // What a node holds for the VM's replica or its move is for this VM.
    let held = vm.allocation();
    for Candidate { id, reserved, .. } in &mut candidates {
        let is_target = vm.moves.current.as_ref().is_some_and(|current| current.to == *id);
        if is_target {
            reserved.cpus = reserved.cpus.saturating_sub(vm.spec.cpus.into());
        }
        if is_target || vm.any_replica_on(*id).is_some() {
            reserved.memory = reserved.memory.saturating_sub(held.memory + QEMU_MEMORY);
            reserved.disk = reserved.disk.saturating_sub(held.disk);
        }
    }
    Ok((Request { arch, pin: to, ..Request::of(spec) }, candidates))
}

fn read(
    control: &Control,
    view: &View<'_>,
    spec: &VmSpec,
    need: &Need,
) -> Result<(Vec<Candidate>, Vec<Node>), ReadError> {
    let mut nodes = view.nodes()?;
    let reserved = view.reserved_by_node()?;
    let version = view.template_version(&spec.image.template, spec.image.version)?;
    let members = match (&need.members, group(spec)) {
        (Some(known), _) => known.clone(),
        (None, Some(group)) => members(&view.vms_brief()?, &group, need.replaces),
        (None, None) => BTreeMap::new(),
    };
    let observed = control.observed();
    let counts_kvm = nodes.iter().any(|node| node.capacity.kvm);
    let mut candidates = Vec::new();
    for node in &mut nodes {
        *node = node.clone().inflated();
        need.planned.shrink_pools(node);
        let images = observed.seen(node.id).map(|seen| &seen.images);
        let mut drives = observed.seen(node.id).into_iter().flat_map(|seen| &seen.drives);
        let mut candidate = Candidate {
            id: node.id,
            name: node.name.clone(),
            alive: node.id == control.node || observed.takes_part(node.id),
            has_libvirt: !control.observer.is_libvirt_down(node.id),
            lacks_kvm: counts_kvm && !node.capacity.kvm,
            is_at_risk: drives
                .any(|drive| drive.is_at_risk() && spec.disks().any(|(pool, _)| drive.pools.contains(pool))),
            refusal: None,
            cordoned: node.cordoned,
            running_only: node.host.overcommit.running_only,
            capacity: node.capacity.clone(),
            platform: node.platform.clone().unwrap_or_default(),
            reserved: reserved.get(&node.id).copied().unwrap_or_default(),
            uncounted: ByteSize::ZERO,
            labels: node.labels.clone(),
            has_template: images
                .zip(version.as_ref())
                .is_some_and(|(images, version)| images.contains(&version.image())),
            group_count: members.get(&node.id).copied().unwrap_or_default(),
            misfit: misfit(view, node, &control.observer.pools(node.id), spec, need)?,
        };
        need.planned.load(&mut candidate, spec);
        candidates.push(candidate);
    }
    if let Some(version) = &version {
        if !need.asks_for_room {
            leave_out_full(&mut candidates, &*control.observer, version);
        }
        ignore_small_image(&mut candidates, version);
    }
    count_as_apply(&mut candidates, need.starts);
    if !need.starts && !need.is_for_running && candidates.iter().any(|candidate| candidate.running_only) {
        // A stopped VM need only fit alone. The memory of the others, running or not, still decides between the nodes.
        let idle = view.idle_memory()?;
        for Candidate { id, capacity, reserved, uncounted, .. } in candidates.iter_mut().filter(|one| one.running_only)
        {
            let all = reserved.memory + idle.get(id).copied().unwrap_or_default();
            reserved.memory =
                reserved.memory.min(capacity.memory.saturating_sub(spec.memory_promised()).max(QEMU_MEMORY));
            *uncounted = need.planned.with_idle(*id, all).saturating_sub(reserved.memory);
        }
    }
    Ok((candidates, nodes))
}

/// How many VMs of the group each node has.
pub(super) fn members(all: &[VmBrief], group: &Label, except: Option<VmId>) -> BTreeMap<NodeId, u32> {
    let mut members = BTreeMap::new();
    for VmBrief { vm, .. } in all {
        if vm.phase == Phase::Live && Some(vm.id) != except && is_in_group(&vm.spec.labels, group) {
            *members.entry(vm.node).or_default() += 1;
        }
    }
    members
}

/// See [`Candidate::misfit`].
fn misfit(
    view: &View<'_>,
    node: &Node,
    readings: &PoolReadings,
    spec: &VmSpec,
    need: &Need,
) -> Result<Option<String>, ReadError> {
    let pools = || spec.disks().map(|(pool, _)| pool);
    let is_plain = spec.failover.is_manual() && pools().all(PoolName::is_default);
    let of_pools = if is_plain { None } else { view.pool_misfit(node, need.replaces, None, spec)? };
    let of_host = if spec.hardware.devices.is_empty() {
        node.host.misfits(spec).into_iter().next()
    } else {
        view.host_misfit(node, need.replaces, None, spec)?
    };
    // A VM that is in a shared pool already needs no more room there.
    let may_be_full = |pool: &PoolName| {
        let is_usable =
            readings.get(pool).is_some_and(|pool| pool.health != PoolHealth::Unavailable && !pool.is_shared);
        is_usable && (need.asks_for_room || (need.replaces.is_some() && is_shareable(&node.pools, pool)))
    };
    // A pool that has never worked is missing in the node's record.
    let unrecorded = unhealthy_pool(readings, pools().filter(|pool| !node.pools.contains_key(*pool)));
    let unhealthy = unhealthy_pool(readings, pools().filter(|pool| !may_be_full(pool)));
    let lacks_address = need.takes_address && !view.has_free_addresses(node, need.planned.new_vms(node.id) + 1)?;
    let of_subnet = lacks_address.then(|| format!("has no address left in its subnet {}", node.subnet));
    Ok(unrecorded.or(of_pools).or(of_host.map(|lacking| lacking.why)).or(unhealthy).or(of_subnet))
}

/// Why one of these pools takes no new disks, as the continuation of a sentence that begins with the node's name.
pub fn unhealthy_pool<'a>(readings: &PoolReadings, mut pools: impl Iterator<Item = &'a PoolName>) -> Option<String> {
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

/// Excludes nodes whose disk is full of other data than VM disks. An image could not be fetched to them, and the VM's
/// disk could not grow.
fn leave_out_full(candidates: &mut [Candidate], observer: &dyn Observer, image: &TemplateVersion) {
    for candidate in candidates {
        let needed = if candidate.has_template { ByteSize::ZERO } else { image.size };
        if observer.image_room(candidate.id).is_some_and(|room| room <= needed) {
            candidate.capacity.disk = candidate.reserved.disk;
        }
    }
}

/// Removes the advantage of nodes that already have a small image.
fn ignore_small_image(candidates: &mut [Candidate], image: &TemplateVersion) {
    if image.size <= SMALL_IMAGE {
        candidates.iter_mut().for_each(|candidate| candidate.has_template = false);
    }
}

/// Counts what a new VM takes as apply does: also the memory of QEMU, and no CPUs if the VM stays off.
fn count_as_apply(candidates: &mut [Candidate], starts: bool) {
    for Candidate { capacity, reserved, .. } in candidates {
        reserved.memory = reserved.memory + QEMU_MEMORY;
        if !starts {
            reserved.cpus = 0;
            capacity.cpus = u32::MAX;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Observed;
    use std::sync::Arc;
    use tokio::sync::watch;
    use waifud_model::{
        digest::Blake3,
        name::TemplateName,
        node::{Arch, Capacity, Platform},
        placement::Reserved,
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
            only_for: None,
            system: Default::default(),
        }
    }

    fn candidate(id: NodeId, has_template: bool) -> Candidate {
        Candidate {
            misfit: None,
            id,
            name: NodeName::new("n").unwrap(),
            alive: true,
            has_libvirt: true,
            lacks_kvm: false,
            is_at_risk: false,
            refusal: None,
            cordoned: false,
            running_only: false,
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
            uncounted: Default::default(),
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
    fn stopped_vm_fits_on_a_node_without_cpus() {
        let fits = |starts, memory| {
            let mut candidates = [candidate(NodeId::from_random(1), true)];
            count_as_apply(&mut candidates, starts);
            let [Candidate { capacity, reserved, .. }] = &candidates;
            waifud_model::placement::shortages(capacity, reserved, 1, memory, ByteSize::gib(1)).is_empty()
        };
        assert!(fits(false, ByteSize::gib(1)));
        assert!(!fits(true, ByteSize::gib(1)));
        assert!(!fits(false, ByteSize::gib(4)), "QEMU needs memory too");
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
