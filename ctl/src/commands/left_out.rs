//! What snapshots and backups leave out.

use crate::{context::Context, exit::Failure};
use waifud_model::name::VmName;

/// Says which disks and directories of its host a snapshot or a backup of a VM leaves out. That is complete by now, so
/// the command must not fail if the VM was renamed meanwhile.
pub(super) async fn warn(context: &Context, name: &VmName) {
    if let Err(error) = name_devices(context, name).await {
        context.hint(&format!("warning: could not check whether it leaves out devices of the host: {error}"));
    }
}

async fn name_devices(context: &Context, name: &VmName) -> Result<(), Failure> {
    let vm = context.client.vm(name).await?.value;
    if !vm.hardware.devices.is_empty() {
        let mut devices = context.client.node(&vm.node).await?.value.devices;
        devices.retain(|device| {
            device.has_data() && vm.hardware.devices.contains(&device.name) && !vm.backup_without.contains(&device.name)
        });
        for device in devices {
            context.hint(&format!("warning: it leaves out the device {} of {name}, {}", device.name, device.source));
        }
    }
    Ok(())
}
