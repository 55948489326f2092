//! The reference model's rules for imports, releases and detached disks.

use super::{Reference, bad};
use waifud_model::{
    command::{CreateVm, Reply},
    event::EventKind,
    ids::{Generation, VmId},
    import::Removal,
    name::DiskName,
    reject::Reject,
    vm::{Desired, Phase, Vm, VmSpec},
};

/// The UUID and the path that a VM occupies. Imports of these logs have only a root disk.
fn occupied(spec: &VmSpec) -> Option<(u128, &str)> {
    let imported = spec.hardware.imported.as_ref().filter(|_| spec.hardware.pool.is_outside())?;
    Some((imported.uuid.as_u128(), &imported.root.path))
}

impl Reference {
    pub(super) fn import(&mut self, create: &CreateVm) -> Result<Reply, Reject> {
        let (uuid, path) = occupied(&create.spec).ok_or(bad("imported"))?;
        let there = self.state.vms.values().filter(|vm| vm.node == create.node);
        if there.filter_map(|vm| occupied(&vm.spec)).any(|other| other.0 == uuid || other.1 == path) {
            return Err(bad("domain"));
        }
        self.create_vm(create)
    }

    pub(super) fn remove(&mut self, id: VmId, expect: Option<Generation>, release: bool) -> Result<Reply, Reject> {
        let mut vm = self.live(id, expect)?;
        if vm.spec.protected {
            return Err(Reject::Protected(id));
        }
        vm.removal = Some(Removal::WithUserDisks);
        if release {
            vm.removal = Some(Removal::Release { start: vm.desired != Desired::Stopped });
            vm.desired = Desired::Stopped;
        }
        Ok(self.put(Vm { phase: Phase::Deleting, delete_now: true, ..vm }, EventKind::Deleting))
    }

    pub(super) fn detach(&mut self, id: VmId, name: &DiskName, expect: Option<Generation>) -> Result<Reply, Reject> {
        let before = self.live(id, expect)?;
        let mut vm = before.clone();
        let at = vm.spec.hardware.disks.iter().position(|disk| disk.name == *name);
        let at = at.ok_or(bad(&format!("disks.{name}")))?;
        if vm.spec.protected {
            return Err(Reject::Protected(id));
        }
        vm.history.detached.push(vm.spec.hardware.disks.remove(at));
        self.sizes(&vm, &vm.spec)?;
        self.images(&vm.spec)?;
        Ok(self.changed_vm(&before, vm))
    }
}
