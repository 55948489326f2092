//! `device`: names the USB and PCI devices, disks and directories of nodes, so that VMs can be given them.

use crate::{complete, context::Context, exit::Failure, output::Select, views::device::DeviceRow, wait};
use waifud_api::{device::DeviceChoice, vm::Vm};
use waifud_model::name::{DeviceName, NodeName};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the devices in a node's machine, and why a VM cannot have some of them
    #[command(before_help = "Examples:
  waifuctl device scan n1
  waifuctl device scan n1 -o json")]
    Scan {
        /// The node
        #[arg(add = complete::nodes())]
        node: NodeName,
    },
    /// Name a device of a node; devices that are alike may have one name on several nodes
    #[command(before_help = "Examples:
  waifuctl device add zigbee --node n1 --usb 1a86:55d4
  waifuctl device add gpu --node n1 --pci 01:00
  waifuctl device add tank1 --node n1 --disk /dev/disk/by-id/ata-ST4000VN006_ZW60ABCD
  waifuctl device add media --node n1 --dir /srv/media")]
    Add(AddArgs),
    /// List the named devices, with the VMs that have them
    #[command(before_help = "Examples:
  waifuctl device list
  waifuctl device list node=n1")]
    List(Select),
    /// Take the name from a device that no VM has; its data stays
    #[command(before_help = "Examples:
  waifuctl device delete gpu --node n1
  waifuctl device delete media -N n2")]
    Delete {
        /// The device
        name: DeviceName,
        /// Its node
        #[arg(short = 'N', long, add = complete::nodes())]
        node: NodeName,
    },
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("source").required(true)))]
pub(crate) struct AddArgs {
    /// The name by which VMs and tokens know it
    name: DeviceName,
    /// Its node
    #[arg(short = 'N', long, add = complete::nodes())]
    node: NodeName,
    /// A USB device: its vendor and product, or its port
    #[arg(long, value_name = "ID", group = "source")]
    usb: Option<String>,
    /// A PCI device, with the others of its IOMMU group: its address, or its vendor and product
    #[arg(long, value_name = "ID", group = "source")]
    pci: Option<String>,
    /// A whole disk
    #[arg(long, value_name = "PATH", group = "source")]
    disk: Option<String>,
    /// A directory, which several VMs can share
    #[arg(long, value_name = "PATH", group = "source")]
    dir: Option<String>,
    /// Put it in the place of the node's device with this name
    #[arg(long)]
    replace: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Scan { node } => context.out.list(&context.value(context.client.scan_devices(&node).await?)),
        Command::Add(AddArgs { name, node, usb, pci, disk, dir, replace }) => {
            let mut given = [("usb", usb), ("pci", pci), ("disk", disk), ("dir", dir)].into_iter();
            let (kind, id) = given.find_map(|(kind, id)| Some((kind.to_owned(), id?))).unwrap_or_default();
            let choice = DeviceChoice { kind, id, replace };
            let now = context.value(wait::accepted(context.client.add_device(&node, &name, choice.clone())).await?);
            let source: String =
                now.devices.into_iter().filter(|device| device.name == name).map(|device| device.source).collect();
            context.progress.done(&format!("{node} has the device {name}"), &source);
            context.hint(&match replace {
                true => "a guest that has the old one gets this one at its next start; on USB, at once".to_owned(),
                false => format!("give it to a VM of {node}:  waifuctl set VM --device {name}"),
            });
            Ok(())
        }
        Command::List(select) => {
            let (nodes, vms) = (
                context.value(context.client.nodes().await?),
                context.value(context.client.vms(&Default::default()).await?),
            );
            let rows = nodes.iter().flat_map(|node| {
                let is_here =
                    |vm: &Vm| vm.node == node.name || vm.status.replica.iter().any(|replica| replica.node == node.name);
                let here: Vec<_> = vms.iter().filter(|vm| is_here(vm)).collect();
                node.devices.iter().map(move |device| {
                    let holders = here.iter().filter(|vm| vm.hardware.devices.contains(&device.name));
                    DeviceRow {
                        node: node.name.clone(),
                        device: device.clone(),
                        vms: holders.map(|vm| vm.name.clone()).collect(),
                    }
                })
            });
            context.out.list(&select.keep(rows.collect())?)
        }
        Command::Delete { name, node } => {
            context.value(wait::accepted(context.client.remove_device(&node, &name)).await?);
            context.progress.done(&format!("{node} no longer has the device {name}"), "");
            Ok(())
        }
    }
}
