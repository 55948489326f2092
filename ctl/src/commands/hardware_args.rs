//! The options for hardware that `create` and `set` have in common, and the spelling of cards with VLANs.

use super::change_args::yes_or_no;
use crate::typed::size;
use std::str::FromStr;
use waifud_api::{vm::StatedDefaults, vm_change::VmUpdate};
use waifud_model::{
    app::UpdateTimes,
    hardware::{CardVlans, CpuFeatures, GuestOs, TimeZone, Vlans},
    name::{BridgeName, DeviceName, Names, VmName},
    size::OptionalSize,
};

/// All are in the group `what`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct HardwareArgs {
    /// windows gives the guest Hyper-V's interfaces and local time, and a new VM also Secure Boot and a TPM
    #[arg(long, value_name = "windows|other", group = "what")]
    pub(super) os: Option<GuestOs>,
    /// Give the guest a TPM 2.0
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no, num_args = 0..=1, default_missing_value = "yes")]
    tpm: Option<bool>,
    /// Time zone of the guest's hardware clock, such as Europe/Berlin, or '' for UTC
    #[arg(long, value_name = "ZONE", group = "what")]
    time_zone: Option<TimeZone>,
    /// Let the guest run VMs itself
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no, num_args = 0..=1, default_missing_value = "yes")]
    nested: Option<bool>,
    /// With no, it has only its cards on bridges, as a router or an appliance may need [default: yes]
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    cluster_card: Option<bool>,
    /// Features to add to a CPU model such as x86-64-v3; list all, or '' for none
    #[arg(long, value_name = "FEATURE,…", group = "what")]
    pub(super) cpu_features: Option<CpuFeatures>,
    /// Give its cards and disks a queue for each CPU, as new VMs have
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    multiqueue: Option<bool>,
    /// Let the guest notice a restore or a copy, as that of a new VM does
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    generation_id: Option<bool>,
    /// Let it grow through a virtio-mem device, as new VMs do; with no, through its balloon
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    virtio_mem: Option<bool>,
    /// Let its cards on bridges send from any MAC address, as CARP and macvlan need
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no)]
    any_mac: Option<bool>,
    /// Addresses of the cluster's network that it may use too, also with other VMs; list all, or '' for none
    #[arg(long, value_name = "ADDRESS,…", group = "what")]
    further_addresses: Vec<Names<std::net::Ipv4Addr>>,
    /// Memory of the video card, from 16M to 256M; a 4K screen needs 32M
    #[arg(long, value_name = "SIZE", group = "what", value_parser = limit)]
    video_memory: Option<OptionalSize>,
    /// Most bytes per second of all its disks, such as 100M, or none
    #[arg(long, value_name = "SIZE", group = "what", value_parser = limit)]
    disk_rate: Option<OptionalSize>,
    /// Most operations per second of all its disks, or 0 for no limit
    #[arg(long, value_name = "COUNT", group = "what", value_parser = |text: &str| if text == "none" { Ok(0) } else { text.parse::<u32>() })]
    disk_iops: Option<u32>,
    /// Most bytes per second of each network card in each direction, such as 10M, or none
    #[arg(long, value_name = "SIZE", group = "what", value_parser = limit)]
    net_rate: Option<OptionalSize>,
    /// Devices from waifuctl device list; list all that the VM should have, or '' for none
    #[arg(long, value_name = "DEVICE,…", group = "what")]
    device: Vec<Names<DeviceName>>,
    /// Devices whose data its backups may leave out without being partial; list all, or '' for none
    #[arg(long, value_name = "DEVICE,…", group = "what")]
    backup_without: Vec<Names<DeviceName>>,
    /// VMs that must be up before it starts, for at most five minutes; list all, or '' for none
    #[arg(long, value_name = "VM,…", group = "what")]
    start_after: Vec<Names<VmName>>,
    /// When an app takes newer images, in the cluster's time zone: 04:00, 'sun 04:00'
    #[arg(long, value_name = "TIMES|off", group = "what")]
    update_at: Option<UpdateTimes>,
    /// Whether those updates also take the newest kernel and Docker
    #[arg(long, value_name = "yes|no", group = "what", value_parser = yes_or_no, num_args = 0..=1, default_missing_value = "yes")]
    update_system: Option<bool>,
}

impl HardwareArgs {
    pub(super) fn stated(&self) -> StatedDefaults {
        let &Self { os, multiqueue, generation_id, virtio_mem, .. } = self;
        StatedDefaults { os, multiqueue, generation_id, virtio_mem, ..StatedDefaults::default() }.without_others()
    }
}

fn limit(text: &str) -> Result<OptionalSize, String> {
    if matches!(text, "" | "none" | "0") { Ok(OptionalSize::default()) } else { size(text).map(OptionalSize::new) }
}

fn joined<T: Ord + Clone>(lists: &[Names<T>]) -> Option<Names<T>> {
    (!lists.is_empty()).then(|| lists.iter().flat_map(|list| list.iter().cloned()).collect())
}

impl From<HardwareArgs> for VmUpdate {
    fn from(args: HardwareArgs) -> Self {
        let HardwareArgs {
            os,
            tpm,
            time_zone,
            nested,
            cluster_card,
            cpu_features,
            multiqueue,
            generation_id,
            virtio_mem,
            any_mac,
            video_memory,
            disk_rate,
            disk_iops,
            net_rate,
            device,
            backup_without,
            further_addresses,
            start_after,
            update_at,
            update_system,
        } = args;
        let (devices, start_after) = (joined(&device), joined(&start_after));
        Self {
            os,
            tpm,
            time_zone,
            nested,
            cluster_card,
            cpu_features,
            multiqueue,
            generation_id,
            virtio_mem,
            any_mac,
            video_memory,
            disk_rate,
            disk_iops,
            net_rate,
            devices,
            backup_without: joined(&backup_without),
            further_addresses: joined(&further_addresses),
            start_after,
            update_at,
            update_system,
            ..Self::default()
        }
    }
}

/// One `--bridge`: `br0`, or with VLANs `br0:20+30-39`.
#[derive(Debug, Clone)]
pub(crate) struct CardArg {
    pub(super) bridge: BridgeName,
    pub(super) vlans: Option<Vlans>,
    /// Whether it says anything of VLANs, even if that is `br0:none`.
    pub(super) has_colon: bool,
}

impl FromStr for CardArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (bridge, vlans) = text.split_once(':').unwrap_or((text, "none"));
        let vlans = Some(vlans).filter(|vlans| *vlans != "none").map(Vlans::from_str).transpose();
        let bridge = BridgeName::new(bridge).map_err(|error| error.to_string())?;
        Ok(Self { bridge, vlans: vlans.map_err(|error| error.to_string())?, has_colon: text.contains(':') })
    }
}

/// The two fields of the API for these cards.
pub(super) fn split(cards: Vec<CardArg>) -> (Vec<BridgeName>, CardVlans) {
    let (bridges, vlans): (_, Vec<_>) = cards.into_iter().map(|card| (card.bridge, card.vlans)).unzip();
    (bridges, vlans.into_iter().collect())
}
