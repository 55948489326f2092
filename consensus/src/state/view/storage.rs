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
    ids::{NodeId, VmId},
    level,
    name::{PoolName, VmName},
    size::ByteSize,
    storage::{Ahead, Orphans, Retention, Schedule, Series},
    vm::{ImageRef, Vm},
};

impl View<'_> {
    /// The schedules of snapshots, sorted by target.
    pub fn schedules(&self) -> Result<Vec<Schedule>, ReadError> {
        named::all(*self)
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
        if self.level()? >= level::SECOND && !spec.image.is_none() && is_gone(&spec.image)? {
            spec.hardware.installed |= spec.hardware.cd.as_ref() == Some(&spec.image);
            spec.image = ImageRef::none();
        }
        if spec.hardware.cd.as_ref().map(is_gone).transpose()? == Some(true) {
            spec.hardware.cd = None;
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
        let (mut was, level) = (self.without_lost_images(was)?, self.level()?);
        was.history.deletion.take_if(|_| level < level::THIRD);
        if level < level::THIRD {
            was.moves.epoch = 0;
        }
        let past = Some(PreservedState::from(&was));
        Ok(CreateVm {
            id: was.id,
            name: was.name,
            node: was.node,
            past,
            beside_at_most: None,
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
        let mut allocated = BTreeMap::<_, ByteSize>::new();
        for (pool, size) in
            self.many(&sql, [node::key(id)], vm::read_brief)?.iter().flat_map(|brief| brief.vm.spec.disks())
        {
            let sum = allocated.entry(pool.clone()).or_default();
            *sum = *sum + size;
        }
        Ok(allocated)
    }
}
