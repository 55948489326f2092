//! The reference model's rules for pools, restores and schedules.

use super::{Reference, Who, bad};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    hardware::DataDisk,
    ids::{Generation, NodeId, SnapshotId},
    reject::Reject,
    storage::{DiskSet, Restore, Schedule, ScheduleTarget, StorageCommand, StorageEvent},
    template::ImageFormat,
    token::Role,
    vm::{ImageRef, Vm},
};

impl Reference {
    /// The role and the node that may send a command.
    pub(super) fn storage_permission(
        &self,
        who: &Who,
        command: &StorageCommand,
    ) -> Result<(Option<Role>, Option<NodeId>), Reject> {
        match (who, command) {
            (_, StorageCommand::SetPools { node, .. }) => Ok((None, Some(*node))),
            (Who::Node(_), StorageCommand::Record { vm, .. }) => Ok((None, Some(self.vm(*vm)?.node))),
            (
                _,
                StorageCommand::Import(_) | StorageCommand::Release { .. } | StorageCommand::DeleteWithUserDisks { .. },
            ) => Ok((Some(Role::Admin), None)),
            _ => Ok((Some(Role::Operator), None)),
        }
    }

    pub(super) fn storage_command(&mut self, command: &StorageCommand) -> Result<Reply, Reject> {
        match command {
            StorageCommand::SetPools { node, pools } => {
                let old = self.node(*node)?;
                self.state.nodes.get_mut(node).unwrap().pools = pools.clone();
                if old.pools.keys().ne(pools.keys()) {
                    self.event(Subject::Node(old.id, old.name), EventKind::Changed);
                }
                Ok(Reply::Done)
            }
            StorageCommand::Restore { vm, snapshot, disks, expect, .. } => {
                self.restore(&self.live(*vm, *expect)?, *snapshot, disks)
            }
            StorageCommand::SetSchedule(schedule) => self.schedule(&schedule.target, Some(schedule)),
            StorageCommand::DeleteSchedule(target) => self.schedule(target, None),
            StorageCommand::Import(create) => self.import(create),
            StorageCommand::Release { vm, expect } => self.remove(*vm, *expect, true),
            StorageCommand::DeleteWithUserDisks { vm, expect } => self.remove(*vm, *expect, false),
            StorageCommand::Detach { vm, disk, expect } => self.detach(*vm, disk, *expect),
            StorageCommand::Retain(..)
            | StorageCommand::ForgetDetached(..)
            | StorageCommand::ReportAhead(_)
            | StorageCommand::ForgetAhead(_)
            | StorageCommand::ReportErased(_)
            | StorageCommand::NoteUpdate(..)
            | StorageCommand::DefinePool(_)
            | StorageCommand::DeletePool(_)
            | StorageCommand::Adopt(_) => unreachable!("no scenario has these"),
            StorageCommand::Record { vm, event } => match (self.vm(*vm)?, event) {
                (vm, StorageEvent::SnapshotDeleted(_)) if vm.spec.protected => Err(Reject::Protected(vm.id)),
                (vm, _) => Ok(self.put(vm, EventKind::Changed)),
            },
        }
    }

    pub(super) fn with_disks(&self, before: &Vm, snapshot: SnapshotId, disks: &DiskSet) -> Vm {
        let (disk_life, born) = (before.disk_life + 1, Generation(before.generation.0 + 1));
        let mut vm = Vm { disk_life, instance: disks.instance, ..before.clone() };
        let is_known = self.versions(&disks.image.template).contains(&disks.image.version);
        vm.spec.image = if is_known { disks.image.clone() } else { ImageRef::none() };
        vm.spec.disk = disks.root;
        vm.spec.hardware.disks = disks.data.iter().map(|disk| DataDisk { born, ..disk.clone() }).collect();
        vm.history.highest_instance = before.instance.max(before.history.highest_instance);
        vm.history.restore = Some(Restore { snapshot, disk_life, born });
        vm.history.remember(DiskSet::of(before));
        vm
    }

    fn restore(&mut self, before: &Vm, snapshot: SnapshotId, disks: &DiskSet) -> Result<Reply, Reject> {
        if before.spec.protected {
            return Err(Reject::Protected(before.id));
        }
        if before.spec.hardware.pool.is_outside() {
            return Err(bad("pool"));
        }
        let mut vm = self.with_disks(before, snapshot, disks);
        let restored = before.history.restore.map(|restore| restore.born);
        for old in &before.spec.hardware.disks {
            let successor = disks.data.iter().find(|disk| disk.name == old.name);
            if successor.is_none_or(|disk| disk.born != old.born && restored != Some(old.born)) {
                vm.history.detach(old.clone());
            }
        }
        self.sizes(&vm, &vm.spec)?;
        self.images(&vm.spec)?;
        self.room(&self.node(vm.node)?, &vm.spec, vm.desired, Some(before))?;
        Ok(self.changed_vm(before, vm))
    }

    fn schedule(&mut self, target: &ScheduleTarget, new: Option<&Schedule>) -> Result<Reply, Reject> {
        self.state.schedules.retain(|schedule| schedule.target != *target);
        self.state.schedules.extend(new.cloned());
        self.state.schedules.sort_by_key(|schedule| schedule.target.to_string());
        Ok(match target {
            ScheduleTarget::Vm(id) => self.put(self.live(*id, None)?, EventKind::Changed),
            ScheduleTarget::Labels(_) => self.done(Subject::Cluster, EventKind::Changed),
        })
    }

    /// A VM loses its template if that is a CD which is deleted.
    pub(super) fn forget_installers(&mut self, is_deleted: &dyn Fn(&ImageRef) -> bool) {
        let is_cd = |image: &ImageRef| {
            self.state.templates[&(image.template.clone(), image.version)].format == ImageFormat::Iso
        };
        let mut vms: Vec<Vm> = self.state.vms.values().cloned().collect();
        vms.retain(|vm| is_deleted(&vm.spec.image) && is_cd(&vm.spec.image));
        vms.sort_by(|a, b| a.name.cmp(&b.name));
        for before in vms {
            let mut vm = before.clone();
            (vm.spec.image, vm.spec.hardware.installed) = (ImageRef::none(), true);
            self.changed_vm(&before, vm);
        }
    }
}
