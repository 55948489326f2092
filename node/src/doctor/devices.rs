//! The doctor's findings about this node's devices, and about what its VMs need of it.

use async_trait::async_trait;
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::Handle;
use waifud_control::ports::Probe;
use waifud_hypervisor::devices::{dirs, obstacle, pci, plug};
use waifud_model::{
    host::{DeviceSource, Misfit},
    ids::NodeId,
    name::DeviceName,
    node::Node,
    vm::Vm,
};

#[derive(Debug)]
pub(crate) struct DevicesProbe {
    pub(crate) me: NodeId,
    pub(crate) consensus: Handle,
}

#[async_trait]
impl Probe for DevicesProbe {
    fn check(&self) -> Check {
        Check::Devices
    }

    async fn findings(&self) -> Vec<Finding> {
        let me = self.me;
        let read = self.consensus.read(move |view| {
            let vms = view.vms_on(me)?;
            let mut unknown = Vec::new();
            for (vm, name) in vms.iter().flat_map(|vm| vm.spec.start_after.iter().map(move |name| (vm, name))) {
                if view.vm_by_name(name)?.is_none() {
                    let seen = format!("{} starts after {name}, and no VM has that name", vm.name);
                    let remedy = format!("waifuctl set {} --start-after VM,…", vm.name);
                    unknown.push(Finding::warning(Check::StartOrder, seen, "it does not wait", remedy));
                }
            }
            Ok((view.node(me)?, vms, unknown))
        });
        let examine = async {
            let (node, vms, unknown) = read.await.ok()?;
            let found = tokio::task::spawn_blocking(move || Some(examine(&node?, &vms))).await.ok()??;
            Some(found.into_iter().chain(unknown).collect())
        };
        let failed = || vec![Finding::unknown(Check::Devices, "the state cannot be read")];
        examine.await.unwrap_or_else(failed)
    }
}

fn examine(node: &Node, vms: &[Vm]) -> Vec<Finding> {
    let of_vms = vms.iter().flat_map(|vm| {
        node.host.misfits(&vm.spec).into_iter().map(|Misfit { field, why }| {
            let seen = format!("{} needs its setting {field}", vm.name);
            Finding::wrong(
                Check::Devices,
                seen,
                "it may not start, or lack its network",
                format!("{} {why}", node.name),
            )
        })
    });
    let mut found: Vec<_> =
        node.host.devices.iter().filter_map(|(name, source)| device(node, name, source)).chain(of_vms).collect();
    if found.is_empty() {
        let iommu = pci::missing_iommu()
            .map_or_else(|| "the IOMMU is on".to_owned(), |steps| format!("for PCI devices, {steps}"));
        found.push(Finding::well(Check::Devices, format!("{} named; {iommu}", node.host.devices.len())));
    }
    found
}

fn device(node: &Node, name: &DeviceName, source: &DeviceSource) -> Option<Finding> {
    let scan = format!("waifuctl device scan {}", node.name);
    match (source, obstacle(source)) {
        (_, Some(why)) => Some(Finding::wrong(Check::Devices, format!("{name}: {why}"), "no VM starts with it", scan)),
        (DeviceSource::Usb { id, serial, port }, _) => {
            let why = plug(id, serial.as_deref(), port.as_deref()).err()?;
            Some(Finding::warning(
                Check::Devices,
                format!("{name}: {why}"),
                "its VM runs without it until it is back",
                scan,
            ))
        }
        (DeviceSource::Dir(path), _) if let Some(path) = dirs::trusting_mount(path) => Some(Finding::warning(
            Check::Devices,
            format!("{name}: {path} is mounted without nosuid and nodev"),
            dirs::DANGER,
            dirs::remedy(&path),
        )),
        _ => None,
    }
}
