//! The ids of the VMs that a client has read. Requests name them, so that they never reach a VM that got the name since.

use super::Client;
use crate::{paths, vm::Vm};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc};
use waifud_model::{ids::VmId, name::VmName};

#[derive(Debug, Default)]
pub(super) struct KnownVms(Mutex<BTreeMap<VmName, VmId>>);

impl Client {
    /// Makes each name stand for the first VM that [`Self::vm`] or [`Self::vms`] returns under it. Other requests with that
    /// name are then refused if it belongs to another VM.
    #[must_use]
    pub fn resolving_names_once(self) -> Self {
        Self { known_vms: Some(Arc::default()), ..self }
    }

    /// Makes the name of this VM stand for it from now on, if the client [resolves names once](Self::resolving_names_once).
    pub fn follow(&self, vm: &Vm) {
        self.known().map(|mut known| known.insert(vm.name.clone(), vm.id));
    }

    pub(super) fn note_vms(&self, vms: &[Vm]) {
        let Some(mut known) = self.known() else { return };
        for vm in vms {
            known.entry(vm.name.clone()).or_insert(vm.id);
        }
    }

    /// The id of the VM in a path.
    pub(super) fn expected_vm(&self, path: &str) -> Option<VmId> {
        let name = path.strip_prefix(paths::VMS)?.strip_prefix('/')?.split(['/', '?']).next()?;
        self.known()?.get(name).copied()
    }

    fn known(&self) -> Option<MutexGuard<'_, BTreeMap<VmName, VmId>>> {
        Some(self.known_vms.as_ref()?.0.lock())
    }
}
