//! Plans for the devices of the host that a VM has.

use super::{Adjust, Hold, Observed, Plan};
use std::collections::BTreeMap;
use waifud_hypervisor::{Live, UsbPlug};
use waifud_model::{host::DeviceSource, name::DeviceName, observed::VmState};

/// The devices of a VM, as its node has them now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SeenDevices {
    pub sources: BTreeMap<DeviceName, DeviceSource>,
    /// Why its guest must not start with them.
    pub obstacle: Option<String>,
    /// Each USB device, or why the guest cannot have it.
    pub usb: BTreeMap<DeviceName, Result<UsbPlug, String>>,
}

impl SeenDevices {
    /// What gives a guest exactly the USB devices that are there.
    pub(super) fn usb_changes(&self, live: &Live) -> Vec<Adjust> {
        let wanted: Vec<_> = self.usb.values().flatten().copied().collect();
        let has = &live.extras.usb;
        let gone = has.iter().filter(|plug| !wanted.contains(plug)).copied().map(Adjust::DetachUsb);
        gone.chain(wanted.iter().filter(|plug| !has.contains(plug)).copied().map(Adjust::AttachUsb)).collect()
    }

    /// Keeps looking at the USB devices of a running guest, and says which it lacks.
    pub(super) fn watch(&self) -> Option<Hold> {
        let lacking = self
            .usb
            .iter()
            .filter_map(|(name, plug)| Some(format!("it lacks its device {name}: {}", plug.as_ref().err()?)));
        (!self.usb.is_empty()).then(|| Hold::Usb(lacking.collect::<Vec<_>>().join("; ")))
    }
}

pub(super) fn restrict(plan: Plan, seen: &Observed) -> Plan {
    match &seen.devices.obstacle {
        Some(why) if plan.starts_guest(seen) => Plan::hold(VmState::Failed, Hold::Storage(why.clone())),
        _ => plan,
    }
}
