//! The arguments of the commands that change a VM.

use super::{
    hardware_args::{CardArg, HardwareArgs},
    selection::{Selection, VmWord},
    shared_args::{FirmwareArg, LabelChange, NewName, Restart},
};
use crate::{
    complete,
    output::Select,
    typed::{SizeChange, one_or_more, size, size_change},
};
use waifud_api::{template::TemplateSelector, vm_change::ExpiryChange};
use waifud_model::{
    failover::FailoverPolicy,
    firewall::Outside,
    hardware::{BootOrder, CardMacs, CardModel, CpuModel, DiskBus},
    labels::Label,
    lease::MaxLoss,
    name::{DiskName, PoolName, VmName},
    size::ByteSize,
};

/// The arguments of `resize`.
#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl resize web-1 -m 8G -c 4
  waifuctl resize web-1 -d 40G
  waifuctl resize web-1 -d +5G
  waifuctl resize web-1 -m 8G --dry-run")]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub(crate) struct ResizeArgs {
    /// The VM
    #[arg(add = complete::vms())]
    pub(super) name: VmName,
    /// Memory: 512M, 4G, or how much more: +1G
    #[arg(short, long, value_name = "SIZE", group = "what", value_parser = size_change)]
    pub(super) memory: Option<SizeChange>,
    /// Maximum memory that can be added while it runs; "none" for the amount it boots with
    #[arg(long, value_name = "SIZE", group = "what", value_parser = or_none::<ByteSize>)]
    pub(super) memory_max: Option<OrNone<ByteSize>>,
    /// Virtual CPUs
    #[arg(short, long, value_name = "COUNT", group = "what", value_parser = one_or_more)]
    pub(super) cpus: Option<u32>,
    /// Size of the root disk or of an app's data disk, or how much more: +5G; disks cannot shrink
    #[arg(short, long, value_name = "SIZE", group = "what", value_parser = size_change)]
    pub(super) disk: Option<SizeChange>,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// The arguments of `set`.
#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl set web-1 --description 'the shop'
  waifuctl set web-1 --autostart no --restart never
  waifuctl set web-1 --firmware uefi --cpu-model host
  waifuctl set web-1 --node-label disk=nvme --spread app
  waifuctl set test-1 --outside internet --expires 2h
  waifuctl set gw --bridge br0 --bridge br1",
    override_usage = "waifuctl set <NAME> <OPTIONS>"
)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub(crate) struct SetArgs {
    /// The VM
    #[arg(add = complete::vms())]
    pub(super) name: VmName,
    /// Description; an empty one removes it
    #[arg(long, value_name = "TEXT", group = "what")]
    pub(super) description: Option<String>,
    /// Whether to start the VM when its host starts
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    pub(super) autostart: Option<bool>,
    /// What to do when the VM stops by itself
    #[arg(long, value_enum, group = "what")]
    pub(super) restart: Option<Restart>,
    /// Label that its node must have; list all, or '' for none. This does not move the VM
    #[arg(long, value_name = "KEY=VALUE", group = "what")]
    pub(super) node_label: Vec<String>,
    /// Key of the label by which it is kept apart from other VMs, or '' for none. This does not move the VM
    #[arg(long, value_name = "LABEL", group = "what")]
    pub(super) spread: Option<String>,
    /// With automatic, another node starts it when its node is lost; it needs a replica, or all disks on Ceph or NFS. manual wins over safety rules, and default follows them
    #[arg(long, value_name = "manual|automatic", group = "what")]
    pub(super) failover: Option<FailoverPolicy>,
    /// The most writes that an automatic failover to its replica may lose, such as 5m, or default
    #[arg(long, value_name = "TIME", group = "what")]
    pub(super) max_loss: Option<MaxLoss>,
    /// What it reaches: with internet no private network and no other VM; rules still let it reach VMs
    #[arg(long, value_name = "all|internet|none", group = "what")]
    pub(super) outside: Option<Outside>,
    /// With --outside internet, it still reaches the VMs that have all of these labels; '' for none
    #[arg(long, value_name = "LABELS", value_parser = super::shared_args::label_list, group = "what")]
    pub(super) also_reaches: Option<waifud_model::labels::RequiredLabels>,
    /// With yes, as for a copy, its labels bring it no connections of a forward, and no rights as a source
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    pub(super) passive: Option<bool>,
    /// Delete it after this time from now: 90m, 2h, 7d; +2h adds to its expiry
    #[arg(long, value_name = "TIME|never", group = "what")]
    pub(super) expires: Option<ExpiryChange>,
    /// Firmware type
    #[arg(long, value_enum, group = "what")]
    pub(super) firmware: Option<FirmwareArg>,
    /// Give it the CPU, the machine type, the queues and the generation ID that a new VM would get
    #[arg(long, group = "what")]
    pub(super) upgrade_hardware: bool,
    /// CPU model: host, x86-64-v3, or one listed by virsh cpu-models
    #[arg(long, value_name = "MODEL", group = "what")]
    pub(super) cpu_model: Option<CpuModel>,
    /// Bus of the disks: virtio, scsi, sata or ide
    #[arg(long, value_name = "BUS", group = "what")]
    pub(super) disk_bus: Option<DiskBus>,
    /// Model of the network cards: virtio, e1000e, e1000, rtl8139 or vmxnet3
    #[arg(long, value_name = "MODEL", group = "what")]
    pub(super) card_model: Option<CardModel>,
    /// Where the guest looks for a system to start: some of disk, cd and network
    #[arg(long, value_name = "DEVICE,…", group = "what")]
    pub(super) boot_order: Option<BootOrder>,
    #[command(flatten)]
    pub(super) hardware: HardwareArgs,
    /// ISO image for a second CD drive, or none
    #[arg(long, value_name = "TEMPLATE", group = "what", value_parser = or_none::<TemplateSelector>)]
    pub(super) drivers_cd: Option<OrNone<TemplateSelector>>,
    /// Bridge on its node for an additional network card, with VLANs as br0:20 or br0:20+30-39; list all that the VM should have
    #[arg(long, value_name = "BRIDGE", group = "what")]
    pub(super) bridge: Vec<CardArg>,
    /// Remove all network cards except the cluster's own
    #[arg(long, group = "what", conflicts_with = "bridge")]
    pub(super) no_bridge: bool,
    /// MAC addresses of the cards on bridges, in their order; auto lets waifud assign one
    #[arg(long, value_name = "MAC,…", group = "what")]
    pub(super) macs: Option<CardMacs>,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// The arguments of `label`.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "waifuctl label [OPTIONS] <NAME>... <KEY=VALUE|KEY->...",
    before_help = "Examples:
  waifuctl label web-1 env=prod tier=web
  waifuctl label web-1 tier-
  waifuctl label 'web-*' tier=web
  waifuctl label -l app=shop env=prod"
)]
pub(crate) struct LabelArgs {
    /// VMs ('web-*' for several), and changes: KEY=VALUE sets a label, KEY- removes it
    #[arg(required = true, value_name = "NAME|KEY=VALUE|KEY-", add = complete::vms())]
    words: Vec<LabelWord>,
    /// Only VMs with this label; without a name, all of them. If given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// Succeed if there is no such VM
    #[arg(long)]
    if_exists: bool,
}

/// One argument of `label`. A VM's name has no `=` and does not end with `-`.
#[derive(Debug, Clone)]
enum LabelWord {
    Vm(VmWord),
    Change(LabelChange),
}

impl std::str::FromStr for LabelWord {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains('=') || text.ends_with('-') {
            text.parse().map(Self::Change)
        } else {
            text.parse().map(Self::Vm)
        }
    }
}

impl LabelArgs {
    /// The VMs, and the changes. Either may be empty.
    pub(super) fn split(self) -> (Selection, Vec<LabelChange>) {
        let (mut names, mut changes) = (Vec::new(), Vec::new());
        for word in self.words {
            match word {
                LabelWord::Vm(name) => names.push(name),
                LabelWord::Change(change) => changes.push(change),
            }
        }
        (Selection::new(names, self.label, self.if_exists), changes)
    }
}

/// The arguments of `protect` and `unprotect`.
#[derive(Debug, clap::Args)]
pub(crate) struct ProtectArgs {
    #[command(flatten)]
    pub(super) selection: Selection,
}

/// `disk`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum DiskCommand {
    /// Add an empty disk, which the guest sees as /dev/disk/by-id/virtio-DISK
    #[command(before_help = "Examples:
  waifuctl disk add db-1 data 100G")]
    Add {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// Name for the disk
        disk: DiskName,
        /// Size
        #[arg(value_parser = size)]
        size: ByteSize,
        /// Pool [default: that of the root disk]
        #[arg(long)]
        pool: Option<PoolName>,
    },
    /// Move a disk to another pool, also while the VM runs
    #[command(before_help = "Examples:
  waifuctl disk move web-1 --pool fast
  waifuctl disk move db-1 data --pool big")]
    Move(super::disk_move::Args),
    /// Enlarge a disk
    #[command(before_help = "Examples:
  waifuctl disk grow db-1 data 200G
  waifuctl disk grow db-1 data +50G")]
    Grow {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// The disk; root is the root disk
        disk: DiskName,
        /// New size, or how much more: +50G
        #[arg(value_parser = size_change)]
        size: SizeChange,
    },
    /// Remove a disk; its data is erased after a day
    #[command(
        override_usage = "waifuctl disk remove [OPTIONS] <NAME> <DISK>",
        before_help = "Examples:
  waifuctl disk remove db-1 data
  waifuctl disk remove db-1 data --dry-run"
    )]
    Remove {
        /// The VM
        #[arg(add = complete::vms())]
        name: String,
        /// The disk
        disk: Option<DiskName>,
        /// Only show what would be lost
        #[arg(long)]
        dry_run: bool,
    },
    /// List the disks on the nodes
    #[command(before_help = "Examples:
  waifuctl disk list
  waifuctl disk list --unclaimed")]
    List {
        /// Only those that no VM uses: disks of deleted VMs, and disks that waifud keeps until they are deleted by hand
        #[arg(long)]
        unclaimed: bool,
        /// Only those of the VMs that have this label
        #[arg(long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
        #[command(flatten)]
        select: Select,
    },
    /// Attach an unused disk to a VM on the same node
    #[command(before_help = "Examples:
  waifuctl disk attach web-1 saved ec200000-0000-4000-8000-000000000001.qcow2")]
    Attach {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// Name for the disk
        disk: DiskName,
        /// File name, as shown by `disk list --unclaimed`; NODE:FILE chooses a node
        file: String,
    },
    /// Save a disk of a VM, of a snapshot, or one that no VM uses as one qcow2 or raw file
    Export(super::disk_export::Args),
    /// Create a VM from a copy of a disk that no VM uses
    ToVm(super::disk_export::ToVmArgs),
    /// Take a disk from a VM and keep it, to attach it again later
    #[command(before_help = "Examples:
  waifuctl disk detach db-1 data")]
    Detach {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// The disk
        disk: DiskName,
    },
    /// Delete disks that no VM uses
    #[command(before_help = "Examples:
  waifuctl disk delete ec200000-0000-4000-8000-000000000001.qcow2")]
    Delete {
        /// File names, as shown by `disk list --unclaimed`; NODE:FILE chooses a node, and * stands for any characters
        #[arg(required = true, value_name = "FILE")]
        files: Vec<String>,
    },
}

/// `cd`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum CdCommand {
    /// Insert an ISO image
    #[command(before_help = "Examples:
  waifuctl cd insert win-1 virtio-win")]
    Insert {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// Template that is an ISO image
        #[arg(add = complete::templates())]
        template: TemplateSelector,
    },
    /// Start or reboot a VM from a CD, once; later boots follow its boot order again
    #[command(before_help = "Examples:
  waifuctl cd boot web-1 debian-live
  waifuctl cd boot web-1 --force")]
    Boot {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
        /// Template that is an ISO image [default: the CD in its drive]
        #[arg(add = complete::templates())]
        template: Option<TemplateSelector>,
        /// Power a running guest off first, instead of asking it to shut down
        #[arg(short, long)]
        force: bool,
    },
    /// Eject the CD
    #[command(before_help = "Examples:
  waifuctl cd eject win-1")]
    Eject {
        /// The VM
        #[arg(add = complete::vms())]
        name: VmName,
    },
}

/// The arguments of `rename`.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "waifuctl rename [OPTIONS] <OLD> <NEW>",
    after_help = "The guest gets the name at its next start.",
    before_help = "Examples:
  waifuctl rename web-1 shop-1"
)]
pub(crate) struct RenameArgs {
    /// The VM
    #[arg(add = complete::vms())]
    pub(super) old: VmName,
    #[command(flatten)]
    pub(super) new: NewName,
}

/// The arguments of `reinit`.
#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl reinit web-1
  waifuctl reinit web-1 -t debian-13 --dry-run")]
pub(crate) struct ReinitArgs {
    /// The VM
    #[arg(add = complete::vms())]
    pub(super) name: VmName,
    /// Template for the new root disk [default: the newest version of the VM's template]
    #[arg(short, long, value_name = "TEMPLATE[@VERSION]", add = complete::templates())]
    pub(super) template: Option<TemplateSelector>,
    /// Only show what would be lost, and which template would be used
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct OrNone<T>(pub(super) Option<T>);

pub(super) fn or_none<T: std::str::FromStr>(text: &str) -> Result<OrNone<T>, String>
where
    T::Err: std::fmt::Display,
{
    if text == "none" {
        return Ok(OrNone(None));
    }
    text.parse().map(|value| OrNone(Some(value))).map_err(|error: T::Err| error.to_string())
}

pub(crate) fn yes_or_no(text: &str) -> Result<bool, String> {
    match text {
        "yes" | "true" | "on" => Ok(true),
        "no" | "false" | "off" => Ok(false),
        _ => Err("use yes or no".to_owned()),
    }
}
