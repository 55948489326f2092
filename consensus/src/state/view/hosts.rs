//! Which VMs have the devices of a node.

use super::{ReadError, View};
use waifud_model::{
    host::Misfit,
    ids::{NodeId, VmId},
    name::{DeviceName, Names},
    node::Node,
    vm::{Vm, VmSpec},
};

impl View<'_> {
    /// The VMs with devices of a node: its own, also while they are off, those that are moving to it, and those with a
    /// replica there.
    pub fn device_holders(&self, node: NodeId) -> Result<Vec<Vm>, ReadError> {
        let is_here = |vm: &Vm| vm.holders().any(|holder| holder == node);
        let vms = self.vms_brief()?.into_iter().map(|brief| brief.vm);
        Ok(vms.filter(|vm| !vm.spec.hardware.devices.is_empty() && is_here(vm)).collect())
    }

    /// Why a node cannot give the VM `id` its devices, VLANs or firmware. What it lacked for `before` too is no reason, so
    /// that other changes stay possible.
    pub fn host_misfit(
        &self,
        node: &Node,
        id: Option<VmId>,
        before: Option<&VmSpec>,
        spec: &VmSpec,
    ) -> Result<Option<Misfit>, ReadError> {
        let known = before.map(|before| node.host.misfits(before)).unwrap_or_default();
        if let Some(misfit) = node.host.misfits(spec).into_iter().find(|misfit| !known.contains(misfit)) {
            return Ok(Some(misfit));
        }
        let is_new = |name: &DeviceName| before.is_none_or(|before| !before.hardware.devices.contains(name));
        for (name, _) in node.host.devices_of(spec).filter(|(name, _)| is_new(name)) {
            if self.is_taken(node, name, id)? {
                let why = format!("has given its device {name} to another VM; see waifuctl device list");
                return Ok(Some(Misfit { field: "devices", why }));
            }
        }
        Ok(None)
    }

    /// The devices that a deleted VM gets back: those that its node still has under their names, and has not given away.
    pub(super) fn devices_left_for(&self, vm: &Vm) -> Result<Names<DeviceName>, ReadError> {
        let Some(node) = self.node(vm.node)? else { return Ok(Names::default()) };
        let if_free = |name: &DeviceName| Ok((!self.is_taken(&node, name, Some(vm.id))?).then(|| name.clone()));
        let is_same =
            |name, source| vm.history.deletion.as_ref().is_none_or(|was| was.devices.get(name) == Some(source));
        let same = node.host.devices_of(&vm.spec).filter(|(name, source)| is_same(*name, *source));
        same.filter_map(|(name, _)| if_free(name).transpose()).collect()
    }

    fn is_taken(&self, node: &Node, name: &DeviceName, except: Option<VmId>) -> Result<bool, ReadError> {
        let has_it = |vm: &Vm| Some(vm.id) != except && vm.spec.hardware.devices.contains(name);
        let is_shared = node.host.devices.get(name).is_some_and(|source| source.is_shared());
        Ok(!is_shared && self.device_holders(node.id)?.iter().any(has_it))
    }
}
