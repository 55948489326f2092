//! Reads schedules, the allocation of pools, and what a VM needs to come back with its disks.

use super::{
    super::{
        read::ReadError,
        rows::{named, node, vm},
    },
    View,
};
use std::collections::BTreeMap;
use waifud_model::{
    command::{CreateVm, PreservedState},
    failover::{is_shareable, is_shared},
    ids::{NodeId, VmId},
    name::{PoolName, VmName},
    node::Node,
    size::ByteSize,
    storage::{self, Ahead, Orphans, Retention, Schedule, Series},
    vm::{ImageRef, Vm, VmSpec},
};

impl View<'_> {
    /// The schedules of snapshots, sorted by target.
    pub fn all_schedules(&self) -> Result<storage::Schedules, ReadError> {
        let zone = self.settings()?.time_zone;
        Ok(storage::Schedules { snapshots: self.schedules()?, backups: self.backup_schedules()?, zone })
    }

    pub fn schedules(&self) -> Result<Vec<Schedule>, ReadError> {
        named::all(*self)
    }

    pub fn schedule(&self, target: &storage::ScheduleTarget) -> Result<Option<Schedule>, ReadError> {
        named::one(*self, &target.to_string())
    }

    /// The detached disks of deleted VMs.
    pub fn orphans(&self) -> Result<Vec<Orphans>, ReadError> {
        named::all(*self)
    }

    /// What nodes have of VMs that the state has forgotten.
    pub fn all_ahead(&self) -> Result<Vec<Ahead>, ReadError> {
        named::all(*self)
    }

    pub fn ahead(&self, vm: VmId) -> Result<Option<Ahead>, ReadError> {
        named::one(*self, &vm.to_string())
    }

    /// A VM without the template versions that the state lacks. Its node keeps the image of the root disk anyway.
    fn without_lost_images(&self, mut vm: Vm) -> Result<Vm, ReadError> {
        let spec = &mut vm.spec;
        let is_gone =
            |image: &ImageRef| self.template_version(&image.template, image.version).map(|found| found.is_none());
        if !spec.image.is_none() && is_gone(&spec.image)? {
            spec.hardware.installed |= spec.hardware.cd.as_ref() == Some(&spec.image);
            spec.image = ImageRef::none();
        }
        for cd in [&mut spec.hardware.cd, &mut spec.hardware.drivers_cd] {
            if cd.as_ref().map(is_gone).transpose()? == Some(true) {
                *cd = None;
            }
        }
        Ok(vm)
    }

    /// A record with the disks that its node has `here`. It also gets the guest's identity, unless another VM has that by now.
    pub fn as_on_node(&self, record: Vm, here: &Vm) -> Result<Vm, ReadError> {
        let mut vm = self.without_lost_images(record.with_disks_of(here))?;
        if vm.has_guest_of(here) {
            return Ok(vm);
        }
        let collides = |other: &Vm| other.ip == here.ip || other.mac == here.mac || other.guest_id() == here.guest_id();
        if !self.vms_brief()?.iter().any(|other| other.vm.id != vm.id && collides(&other.vm)) {
            vm = Vm { ip: here.ip, mac: here.mac, ..vm };
            vm.history.identity = here.history.identity;
            vm.spec.labels = here.spec.labels.clone();
            vm.spec.passive = here.spec.passive;
            // It must give up its name in any case, for the VM that has replaced it.
            vm.name = self.adopted_name(&here.name, vm.id)?.unwrap_or(vm.name);
        }
        Ok(vm)
    }

    /// The first of `name`, `name-adopted` and the text of `id` that no other VM has.
    pub(in crate::state) fn adopted_name(&self, name: &VmName, id: VmId) -> Result<Option<VmName>, ReadError> {
        let candidates = [Some(name.clone()), VmName::new(format!("{name}-adopted")).ok(), Some(id.into())];
        for candidate in candidates.into_iter().flatten() {
            if self.vm_by_name(&candidate)?.is_none_or(|holder| holder.id == id) {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    /// The command that records a VM again, with the disks that its node has.
    pub fn comeback(&self, was: Vm) -> Result<CreateVm, ReadError> {
        let mut was = self.without_lost_images(was)?;
        was.spec.hardware.devices = self.devices_left_for(&was)?;
        let past = Some(PreservedState::from(&was));
        Ok(CreateVm {
            id: was.id,
            name: was.name,
            node: was.node,
            past,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: None,
            address: None,
            desired: was.desired,
            spec: was.spec,
        })
    }

    /// The last retention rule of some snapshots or backups.
    pub fn retention(&self, series: &Series) -> Result<Option<Retention>, ReadError> {
        named::one(*self, &named::series_name(series))
    }

    /// The space that is allocated in each pool of a node. This reads all VMs of the node.
    pub fn allocated_by_pool(&self, id: NodeId) -> Result<BTreeMap<PoolName, ByteSize>, ReadError> {
        let sql = format!("SELECT {} FROM vms WHERE node = ?1", vm::BRIEF_COLUMNS);
        let own = self.node(id)?.map(|node| node.pools).unwrap_or_default();
        let mut others = if own.keys().any(|pool| is_shareable(&own, pool)) { self.nodes()? } else { Vec::new() };
        others.retain(|other| other.id != id);
        let mut allocated = BTreeMap::<_, ByteSize>::new();
        for (of, pools) in others.iter().map(|other| (other.id, &other.pools)).chain([(id, &own)]) {
            let vms = self.many(&sql, [node::key(of)], vm::read_brief)?;
            let disks = vms.iter().flat_map(|brief| brief.vm.spec.disks());
            for (pool, size) in disks.filter(|(pool, _)| of == id || is_shared([&own, pools], pool)) {
                let sum = allocated.entry(pool.clone()).or_default();
                *sum = *sum + size;
            }
        }
        Ok(allocated)
    }

    /// See [`storage::misfit`]. `before` is what the VM has on this node. It also keeps what it has in a shared pool.
    pub fn pool_misfit(
        &self,
        node: &Node,
        id: Option<VmId>,
        before: Option<&VmSpec>,
        spec: &VmSpec,
    ) -> Result<Option<String>, ReadError> {
        if !spec.failover.is_manual() {
            // A VM keeps the setting when it loses its replica, and so does its copy.
            let by_replica = id.map(|id| self.vm(id)).transpose()?.flatten().is_none_or(|vm| {
                vm.moves.replica.is_some() || (!vm.spec.failover.is_manual() && !vm.spec.is_all_shared(&node.pools))
            });
            if let Some(why) = spec.failover_misfit(&node.pools, by_replica) {
                return Ok(Some(why));
            }
        }
        let uses_shared = spec.disks().any(|(pool, _)| is_shareable(&node.pools, pool));
        let present = id.filter(|_| uses_shared).map(|id| self.vm(id)).transpose()?.flatten();
        let owner = present.as_ref().map(|vm| self.node(vm.node)).transpose()?.flatten();
        let holds = |pool: &PoolName| {
            let shared = present.as_ref().filter(|_| owner.iter().any(|of| is_shared([&of.pools, &node.pools], pool)));
            before.or(shared.map(|vm| &vm.spec)).map_or(ByteSize::ZERO, |spec| spec.allocated_in(pool))
        };
        let grows = |pool: &PoolName| node.pools.contains_key(pool) && spec.allocated_in(pool) > holds(pool);
        let is_counted = spec.disks().any(|(pool, _)| !pool.is_default() && grows(pool));
        let allocated = if is_counted { self.allocated_by_pool(node.id)? } else { BTreeMap::new() };
        Ok(storage::misfit(&node.clone().inflated().pools, &allocated, holds, spec))
    }
}
