//! What snapshots and backups leave out.

use crate::{context::Context, exit::Failure};
use waifud_model::name::VmName;

/// Says which disks and directories of its host a snapshot or a backup of a VM leaves out.
pub(super) async fn warn(context: &Context, name: &VmName) -> Result<(), Failure> {
    let vm = context.client.vm(name).await?.value;
    if !vm.hardware.devices.is_empty() {
        let mut devices = context.client.node(&vm.node).await?.value.devices;
        devices.retain(|device| device.has_data() && vm.hardware.devices.contains(&device.name));
        for device in devices {
            context.hint(&format!("warning: it leaves out the device {} of {name}, {}", device.name, device.source));
        }
    }
    Ok(())
}
