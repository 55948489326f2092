//! Translates a VM's record into the specification of its domain on this node. Pure.

use std::{collections::BTreeMap, net::Ipv4Addr, path::PathBuf};
use tokio::sync::watch;
use waifud_hypervisor::{
    Accel, Boot, Card, Cpus, DiskLimit, DomainSpec, Drive, ExtraDisk, Extras, Machine, Memory, Nic, Smbios,
    serial::SerialLogs,
};
use waifud_model::{
    cloud_init::{CloudInit, Datasource},
    command::CreateVm,
    hardware::{DiskBus, GuestOs, Hardware},
    host::DeviceSource,
    ids::{NodeId, VmId},
    name::{DeviceName, VmName},
    node::Arch,
    size::ByteSize,
    template::ImageFormat,
    time::Timestamp,
    vm::{Desired, Vm, VmSpec},
};
use waifud_net::Attachment;
use waifud_storage::volumes::Volume;

#[derive(Debug, Clone)]
pub struct DomainDefaults {
    /// Whether guests run on the CPU or are emulated, which can change while the node runs.
    pub accel: watch::Receiver<Accel>,
    pub arch: Arch,
    /// The node's hardware threads, which limit how many CPUs a running guest can get.
    pub threads: u32,
    /// The directory of the console logs, with one file per VM. It must exist.
    pub console_dir: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    pub root: Volume,
    pub disks: Vec<ExtraDisk>,
    pub cd: Option<PathBuf>,
    pub drive: Drive,
    pub seed: Option<PathBuf>,
    pub drivers_cd: Option<PathBuf>,
    pub devices: BTreeMap<DeviceName, DeviceSource>,
}

/// Each queue of a card costs the host a thread, and the guest two interrupts.
const QUEUES_MAX: u32 = 8;

/// The serial number that selects NoCloud with a seed on the network. Without `dsmode`, cloud-init before 23.2 would
/// expect a local seed (`load_cmdline_data` in `DataSourceNoCloud.py`).
const NO_CLOUD: &str = "ds=nocloud;s=http://169.254.169.254/;dsmode=net";
/// The serial number that the first release wrote. Since version 24.1, cloud-init accepts it, but reports the guest as
/// degraded.
const NO_CLOUD_BEFORE: &str = "ds=nocloud-net;s=http://169.254.169.254/";

/// The SMBIOS values from which cloud-init in a stock image detects its data source (`tools/ds-identify` of cloud-init 22.4:
/// `dscheck_NoCloud`, `ec2_identify_platform`, `dscheck_OpenStack`).
pub(super) fn smbios(vm: &Vm) -> Smbios {
    let (manufacturer, product, serial) = match vm.spec.cloud_init.datasource {
        _ if hides_datasource(vm) => ("waifud", "waifud VM", String::new()),
        // If the serial number named a seed URL, cloud-init would ignore the seed disk when it sets up the network.
        // Without the cluster's card, it would wait for that URL.
        Datasource::NoCloud if vm.spec.has_seed_disk() || !vm.spec.hardware.cluster_card => {
            ("waifud", "waifud VM", String::new())
        }
        Datasource::NoCloud => ("waifud", "waifud VM", NO_CLOUD.to_owned()),
        // cloud-init requires the serial number and the UUID to be equal and to begin with "ec2". Every VM's id does.
        Datasource::Ec2 => ("waifud", "waifud VM", vm.id.to_string()),
        Datasource::OpenStack => ("OpenStack Foundation", "OpenStack Nova", String::new()),
    };
    Smbios { manufacturer: manufacturer.to_owned(), product: product.to_owned(), serial }
}

/// True for an imported guest until a user gives it cloud-init data. Its cloud-init would take a new data source for a new
/// machine, and replace its host keys, its host name and its network configuration.
fn hides_datasource(vm: &Vm) -> bool {
    vm.spec.hardware.imported.is_some() && vm.spec.image.is_none() && vm.spec.cloud_init == CloudInit::default()
}

fn system_uuid(vm: &Vm) -> Option<uuid::Uuid> {
    let hardware = &vm.spec.hardware;
    let neutral = hardware.neutral_uuid.then(|| vm.guest_id().neutral_uuid());
    let uuid = hardware.imported.as_ref().map(|imported| imported.uuid).or(neutral);
    if vm.spec.cloud_init.datasource != Datasource::Ec2 { uuid } else { None }
}

/// Whether a guest with these SMBIOS values uses the data source of `vm`.
pub(super) fn is_same_source(smbios: &Smbios, vm: &Vm) -> bool {
    let wanted = self::smbios(vm);
    let is_older_spelling = wanted.serial == NO_CLOUD && smbios.serial == NO_CLOUD_BEFORE;
    *smbios == wanted || (is_older_spelling && smbios.product == wanted.product)
}

/// Whether a guest was started before it got its first card on a bridge. The documents that it has read are still right.
pub(super) fn predates_seed(smbios: &Smbios, vm: &Vm) -> bool {
    vm.spec.generates_network_config() && smbios.serial == NO_CLOUD
}

/// The network cards of a VM on its host's bridges, in order.
pub fn cards(vm: &Vm) -> Vec<Card> {
    let cards = (0..).zip(vm.spec.hardware.cards());
    let (rate, any_mac) = (net_rate(vm), vm.spec.hardware.any_mac);
    let mac = |number| vm.spec.hardware.card_mac(vm.mac, number);
    cards
        .map(|(number, (bridge, vlans))| Card { mac: mac(number), bridge: bridge.clone(), vlans, rate, any_mac })
        .collect()
}

pub(super) fn net_rate(vm: &Vm) -> u64 {
    vm.spec.hardware.net_rate.get().map_or(0, ByteSize::as_bytes)
}

pub(super) fn disk_limit(vm: &Vm) -> DiskLimit {
    let hardware = &vm.spec.hardware;
    DiskLimit { bytes: hardware.disk_rate.get().map_or(0, ByteSize::as_bytes), operations: hardware.disk_iops.into() }
}

/// The answer file that a guest gets on a CD, in the place of cloud-init's seed.
pub fn answer_file(vm: &Vm) -> Option<&[u8]> {
    if vm.spec.hardware.os == GuestOs::Windows { vm.spec.cloud_init.answer_file() } else { None }
}

/// See [`Extras::fixed`].
pub(super) fn fixed(vm: &Vm, devices: &BTreeMap<DeviceName, DeviceSource>) -> BTreeMap<String, String> {
    let texts = |of: &Hardware| {
        [
            ("os", of.os.to_string()),
            ("secure_boot", of.secure_boot.to_string()),
            ("tpm", of.tpm.to_string()),
            ("time_zone", of.time_zone.to_string()),
            ("cluster_card", of.cluster_card.to_string()),
            ("nested", of.nested.to_string()),
            ("cpu_features", of.cpu_features.to_string()),
            ("multiqueue", of.multiqueue.to_string()),
            ("generation_id", of.generation_id.to_string()),
            ("virtio_mem", of.virtio_mem.to_string()),
            ("any_mac", of.any_mac.to_string()),
            ("video_memory", of.video_memory.to_string()),
            ("drivers_cd", of.drivers_cd.iter().map(|cd| format!("{}@{}", cd.template, cd.version.short())).collect()),
        ]
    };
    let plugged = devices.iter().filter(|(_, source)| !matches!(source, DeviceSource::Usb { .. }));
    let names: Vec<_> = plugged.map(|(name, _)| name.as_str()).collect();
    let defaults = texts(&Hardware::default());
    let others = texts(&vm.spec.hardware).into_iter().filter(|text| !defaults.contains(text));
    let all = others.chain((!names.is_empty()).then(|| ("devices", names.join(","))));
    all.map(|(field, text)| (field.to_owned(), text)).collect()
}

impl DomainDefaults {
    pub fn domain(&self, vm: &Vm, files: Files, attachment: Attachment) -> DomainSpec {
        let current = vm.spec.cpus;
        let hardware = &vm.spec.hardware;
        let windows = hardware.os == GuestOs::Windows;
        DomainSpec {
            extras: Extras {
                windows,
                secure_boot: hardware.secure_boot,
                tpm: hardware.tpm,
                time_zone: hardware.time_zone.clone(),
                one_socket: hardware.one_socket || windows,
                lacks_cluster_card: !hardware.cluster_card,
                nested: hardware.nested,
                cpu_features: hardware.cpu_features.clone(),
                generation_id: vm.generation_id(),
                queues: if hardware.multiqueue && current > 1 { current.min(QUEUES_MAX) } else { 0 },
                io_uring: Default::default(),
                virtio_mem: hardware.virtio_mem,
                further_addresses: vm.further_addresses(),
                video_memory: hardware.video_memory,
                disk_limit: disk_limit(vm),
                net_rate: net_rate(vm),
                fixed: fixed(vm, &files.devices),
                devices: files.devices,
                drivers_cd: files.drivers_cd,
                has_answers: answer_file(vm).is_some(),
                start_after: vm.spec.start_after.clone(),
            },
            vm: vm.id,
            generation: vm.generation,
            title: vm.name.clone(),
            cpus: Cpus { current, most: self.most_cpus(current) },
            // Until its balloon driver runs, a guest can use all memory it boots with, so that amount is allocated to it.
            memory: Memory { current: vm.spec.memory, most: vm.spec.memory_promised() },
            disk: files.root.into(),
            nic: Nic {
                mac: vm.mac,
                ip: vm.ip,
                network: attachment.network,
                filter: attachment.filter,
                mtu: attachment.mtu,
            },
            serial_log: self.logs().path(vm.id),
            accel: *self.accel.borrow(),
            arch: self.arch,
            machine: match vm.spec.hardware.machine.0 {
                _ if vm.spec.hardware.disk_bus == DiskBus::Ide && self.arch == Arch::X86_64 => Machine::Pc,
                Some(version) if self.arch == Arch::X86_64 => Machine::Q35Version(version),
                None if vm.spec.hardware.inherited.old_chipset => Machine::Pc,
                _ => Machine::usual(self.arch),
            },
            agent: true,
            smbios: smbios(vm),
            system_uuid: system_uuid(vm),
            seed: files.seed,
            firmware: vm.spec.hardware.firmware,
            cpu_model: vm.spec.hardware.cpu_model.clone(),
            disk_bus: vm.spec.hardware.disk_bus,
            card_model: vm.spec.hardware.card_model,
            boot_order: vm.spec.hardware.boot_order.clone(),
            boots_from_cd: vm.cd_boot.is_some(),
            inherited: vm.spec.hardware.inherited.clone(),
            disks: files.disks,
            cd: files.cd,
            drive: files.drive,
            cards: cards(vm),
            boot: Boot { reboots: vm.reboots, disk_life: vm.disk_life },
        }
    }

    /// The domain of a VM that has no files and no address yet.
    pub fn sketch(&self, spec: VmSpec) -> DomainSpec {
        let create = CreateVm {
            id: VmId::from_random([0; 16]),
            name: VmName::new("sketch").unwrap_or_else(|error| unreachable!("{error}")),
            node: NodeId::from_random(0),
            spec,
            desired: Desired::Running,
            past: None,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: None,
            address: None,
        };
        let root = Volume::local("/dev/null".into(), ImageFormat::Raw, false);
        let (disks, cd, seed, drivers_cd, devices, network, filter) = Default::default();
        let files = Files { root, disks, cd, drive: Drive::Plain, seed, drivers_cd, devices };
        self.domain(&create.record(Ipv4Addr::UNSPECIFIED, Timestamp(0)), files, Attachment { network, filter, mtu: 0 })
    }

    /// How many CPUs a running guest can get. Each possible CPU costs it some memory, so the maximum is four times.
    fn most_cpus(&self, current: u32) -> u32 {
        match self.arch {
            // libvirt refuses more than 255 without an IOMMU (`qemuValidateDomainVCpuTopology`).
            Arch::X86_64 => self.threads.min(current.saturating_mul(4)).min(255).max(current),
            // QEMU cannot add CPUs to a running Arm guest.
            Arch::Aarch64 => current,
        }
    }

    #[must_use]
    pub fn logs(&self) -> SerialLogs {
        SerialLogs::new(self.console_dir.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;
    use waifud_model::cloud_init::UserData;

    #[test]
    fn spare_cpus_stay_within_libvirts_limits() {
        let most = |arch, current| {
            DomainDefaults { accel: watch::channel(Accel::Kvm).1, arch, threads: 384, console_dir: PathBuf::new() }
                .most_cpus(current)
        };
        assert_eq!([most(Arch::X86_64, 2), most(Arch::X86_64, 64), most(Arch::Aarch64, 4)], [8, 255, 4]);
    }

    #[test]
    fn smbios_selects_the_cloud_init_datasource() {
        let mut vm = samples::vm(2);
        let shown = |vm: &Vm| {
            let Smbios { product, serial, .. } = smbios(vm);
            format!("{product}: {serial}")
        };
        assert_eq!(shown(&vm), "waifud VM: ds=nocloud;s=http://169.254.169.254/;dsmode=net");
        vm.spec.cloud_init.network_config = UserData::new(b"version: 2".to_vec()).ok();
        assert_eq!(shown(&vm), "waifud VM: ");
        vm.spec.cloud_init.datasource = Datasource::Ec2;
        assert_eq!(shown(&vm), format!("waifud VM: {}", vm.id));
        vm.spec.cloud_init.datasource = Datasource::OpenStack;
        assert_eq!(shown(&vm), "OpenStack Nova: ");
    }

    #[test]
    fn older_vms_and_those_for_ec2_see_their_id() {
        let mut vm = samples::vm(2);
        assert_eq!(system_uuid(&vm), None);
        vm.spec.hardware.neutral_uuid = true;
        assert!(system_uuid(&vm).is_some_and(|uuid| !uuid.to_string().starts_with("ec2")));
        vm.spec.cloud_init.datasource = Datasource::Ec2;
        assert_eq!(system_uuid(&vm), None);
    }

    #[test]
    fn restored_guest_keeps_its_uuid() {
        let mut was = samples::vm(2);
        let mut restored = samples::vm(3);
        was.spec.hardware.neutral_uuid = true;
        restored.spec = was.spec.clone();
        assert_ne!(system_uuid(&restored), system_uuid(&was));
        restored.history.identity = Some(waifud_model::storage::Identity { id: was.id, mac: was.mac });
        assert_eq!(system_uuid(&restored), system_uuid(&was));
    }

    #[test]
    fn imported_guest_keeps_its_uuid_and_sees_no_datasource() {
        let mut vm = samples::vm(2);
        vm.spec = waifud_hypervisor::import::samples::spec(waifud_hypervisor::import::samples::WINDOWS);
        assert_eq!(system_uuid(&vm).unwrap().to_string(), "de679f8c-860c-495c-ab94-170f583e32f9");
        assert_eq!(smbios(&vm).serial, "");
        vm.spec.cloud_init.ssh_keys.push("ssh-ed25519 AAAA".to_owned());
        assert_eq!(smbios(&vm).serial, NO_CLOUD);
    }

    #[test]
    fn guest_started_by_the_first_release_keeps_its_datasource() {
        let mut vm = samples::vm(2);
        let before = Smbios { serial: NO_CLOUD_BEFORE.to_owned(), ..smbios(&vm) };
        assert!(is_same_source(&before, &vm) && is_same_source(&smbios(&vm), &vm));
        vm.spec.cloud_init.datasource = Datasource::Ec2;
        assert!(!is_same_source(&before, &vm));
    }
}
