//! Reads a running guest's hardware from libvirt's XML description of the domain.

use crate::{
    Cause, Cpus, DiskLimit, LiveCard, LiveExtras, Memory, Smbios, UsbPlug,
    disk_io::Virtio,
    xml::{ANSWERS_DRIVE, DRIVERS_DRIVE, SEED, disk_place},
};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use waifud_model::{
    digest::Blake3,
    hardware::{CardModel, DiskBus, MachineType, Q35},
    size::ByteSize,
    vm::Mac,
};
use waifud_storage::volumes::ceph_path;

/// The parts of a domain's XML description that waifud needs. For a guest that is off, it is the definition.
#[derive(Debug, Deserialize)]
pub(super) struct Description {
    /// The domain type: `kvm` or `qemu` (emulated).
    #[serde(rename = "@type")]
    kind: String,
    /// Only set while the guest is on.
    #[serde(rename = "@id")]
    id: Option<String>,
    memory: Amount,
    #[serde(rename = "currentMemory")]
    current_memory: Amount,
    vcpu: Vcpu,
    #[serde(default)]
    sysinfo: SysInfo,
    #[serde(default)]
    os: Os,
    devices: Devices,
}

/// An amount of memory; libvirt uses KiB.
#[derive(Debug, Deserialize)]
pub(super) struct Amount {
    #[serde(rename = "$text")]
    kib: u64,
}

impl Amount {
    pub(super) const fn size(&self) -> ByteSize {
        ByteSize::bytes(self.kib.saturating_mul(1024))
    }
}

#[derive(Debug, Deserialize)]
struct Vcpu {
    /// Equal to the maximum if absent.
    #[serde(rename = "@current")]
    current: Option<u32>,
    #[serde(rename = "$text")]
    most: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Os {
    #[serde(rename = "type")]
    kind: OsType,
    nvram: Nvram,
}

#[derive(Debug, Default, Deserialize)]
struct Nvram {
    #[serde(rename = "$text")]
    path: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OsType {
    #[serde(rename = "@machine")]
    machine: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SysInfo {
    system: System,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct System {
    entry: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "$text", default)]
    value: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Devices {
    disk: Vec<DiskDevice>,
    interface: Vec<InterfaceDevice>,
    serial: Vec<SerialDevice>,
    hostdev: Vec<HostDevice>,
    memory: Vec<super::memory::Device>,
}

#[derive(Debug, Deserialize)]
struct HostDevice {
    alias: Option<Alias>,
}

/// A serial port. (Disks have an element of the same name, which contains their serial number.)
#[derive(Debug, Deserialize)]
struct SerialDevice {
    source: Option<SerialSource>,
    log: Option<SerialLog>,
}

#[derive(Debug, Deserialize)]
struct SerialSource {
    #[serde(rename = "@path")]
    path: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
pub(super) struct DiskDevice {
    #[serde(rename = "@device", default)]
    device: String,
    source: Option<Source>,
    pub(super) target: Target,
    alias: Option<Alias>,
    iotune: Option<IoTune>,
    #[serde(default)]
    pub(super) driver: Virtio,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct IoTune {
    total_bytes_sec: u64,
    total_iops_sec: u64,
    group_name: String,
}

#[derive(Debug, Deserialize)]
#[serde(from = "SourceAttributes")]
pub(super) struct Source {
    pub(super) file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct SourceAttributes {
    #[serde(rename = "@file", alias = "@dev")]
    file: Option<PathBuf>,
    #[serde(rename = "@protocol")]
    protocol: Option<String>,
    #[serde(rename = "@name")]
    name: Option<String>,
}

impl From<SourceAttributes> for Source {
    fn from(SourceAttributes { file, protocol, name }: SourceAttributes) -> Self {
        Self { file: if protocol.as_deref() == Some("rbd") { file.or(name.as_deref().map(ceph_path)) } else { file } }
    }
}

#[derive(Debug, Deserialize)]
struct SerialLog {
    #[serde(rename = "@file")]
    file: PathBuf,
}

/// libvirt's name for the device, and its bus.
#[derive(Debug, Deserialize)]
pub(super) struct Target {
    #[serde(rename = "@dev")]
    pub(super) dev: String,
    #[serde(rename = "@bus", default)]
    pub(super) bus: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct InterfaceDevice {
    #[serde(rename = "@type")]
    kind: String,
    mac: Option<Address>,
    source: Option<BridgeSource>,
    model: Option<Model>,
    alias: Option<Alias>,
    target: Option<Target>,
    link: Option<Link>,
    bandwidth: Option<Bandwidth>,
    pub(super) filterref: Option<super::cards::Filter>,
    #[serde(default)]
    pub(super) driver: Virtio,
}

#[derive(Debug, Deserialize)]
struct Link {
    #[serde(rename = "@state", default)]
    state: String,
}

#[derive(Debug, Deserialize)]
struct Bandwidth {
    inbound: Option<Average>,
}

#[derive(Debug, Deserialize)]
struct Average {
    #[serde(rename = "@average", default)]
    kib: u64,
}

#[derive(Debug, Deserialize)]
struct Model {
    #[serde(rename = "@type")]
    kind: String,
}

#[derive(Debug, Deserialize)]
struct BridgeSource {
    #[serde(rename = "@bridge", default)]
    bridge: String,
}

#[derive(Debug, Deserialize)]
struct Address {
    #[serde(rename = "@address")]
    address: Mac,
}

/// libvirt's name for a device of a running guest, needed to unplug it.
#[derive(Debug, Deserialize)]
struct Alias {
    #[serde(rename = "@name")]
    name: String,
}

impl Description {
    pub(super) fn parse(xml: &str) -> Result<Self, Cause> {
        quick_xml::de::from_str(xml).map_err(|e| Cause::new(format!("libvirt's description of it cannot be read: {e}")))
    }

    pub(super) const fn is_active(&self) -> bool {
        self.id.is_some()
    }

    pub(super) fn is_emulated(&self) -> bool {
        self.kind == "qemu"
    }

    pub(super) fn cpus(&self) -> Cpus {
        Cpus { current: self.vcpu.current.unwrap_or(self.vcpu.most), most: self.vcpu.most }
    }

    pub(super) const fn memory(&self) -> Memory {
        Memory { current: self.current_memory.size(), most: self.memory.size() }
    }

    pub(super) fn memory_device(&self) -> Option<&super::memory::Device> {
        self.devices.memory.first()
    }

    /// The machine type. While the guest is on, libvirt gives the version for which `q35` stands.
    pub(super) fn machine(&self) -> MachineType {
        MachineType(Q35::parse(&self.os.kind.machine))
    }

    pub(super) fn variables(&self) -> Option<&Path> {
        self.os.nvram.path.as_deref()
    }

    pub(super) fn smbios(&self) -> Smbios {
        let entry = |name| {
            let found = self.sysinfo.system.entry.iter().find(|entry| entry.name == name);
            found.map(|entry| entry.value.clone()).unwrap_or_default()
        };
        Smbios { manufacturer: entry("manufacturer"), product: entry("product"), serial: entry("serial") }
    }

    /// The disks that waifud manages, the root disk first, each with its slot; none for the root disk.
    pub(super) fn disks(&self) -> Vec<(Option<u8>, &DiskDevice)> {
        let bus = self.disk_bus();
        let place = |disk: &DiskDevice| if disk.is_drive() { None } else { disk_place(bus, &disk.target.dev) };
        let mut disks: Vec<_> = self.devices.disk.iter().filter_map(|disk| Some((place(disk)?, disk))).collect();
        disks.sort_by_key(|(slot, _)| *slot);
        disks
    }

    /// The bus of the root disk. Other tools may have added disks on other buses.
    pub(super) fn disk_bus(&self) -> DiskBus {
        let buses = self.devices.disk.iter().filter(|disk| !disk.is_drive()).filter_map(|disk| {
            disk.target.bus.parse().ok().filter(|bus| disk_place(*bus, &disk.target.dev) == Some(None))
        });
        buses.min().unwrap_or_default()
    }

    pub(super) fn card_model(&self) -> CardModel {
        let model = self.devices.interface.first().and_then(|card| card.model.as_ref());
        model.and_then(|model| model.kind.parse().ok()).unwrap_or_default()
    }

    pub(super) fn card_queues(&self) -> u32 {
        self.devices.interface.first().map_or(0, |card| card.driver.queues)
    }

    pub(super) fn disk(&self, slot: Option<u8>) -> Option<&DiskDevice> {
        self.disks().into_iter().find(|(place, _)| *place == slot).map(|(_, disk)| disk)
    }

    pub(super) fn has_seed(&self) -> bool {
        self.devices.disk.iter().any(|disk| [SEED, ANSWERS_DRIVE].contains(&disk.target.dev.as_str()))
    }

    pub(super) fn drive(&self) -> Option<&DiskDevice> {
        let mut drives = self.devices.disk.iter().filter(|disk| disk.is_drive());
        drives.find(|drive| ![DRIVERS_DRIVE, ANSWERS_DRIVE].contains(&drive.target.dev.as_str()))
    }

    pub(super) fn usb(&self) -> Vec<UsbPlug> {
        self.devices.hostdev.iter().filter_map(|device| device.alias.as_ref()?.name.parse().ok()).collect()
    }

    pub(super) fn taps(&self) -> impl Iterator<Item = &str> {
        self.devices.interface.iter().filter_map(InterfaceDevice::tap)
    }

    pub(super) fn extras(&self, fixed: BTreeMap<String, String>) -> LiveExtras {
        // Limits that other tools have set do not count, and so stay while the VM has none.
        let limit = |disk: &DiskDevice| {
            let ours = disk.iotune.as_ref().filter(|tune| tune.group_name == DiskLimit::GROUP);
            ours.map(|tune| DiskLimit { bytes: tune.total_bytes_sec, operations: tune.total_iops_sec })
                .unwrap_or_default()
        };
        let drivers = self.devices.disk.iter().find(|disk| disk.target.dev == DRIVERS_DRIVE);
        LiveExtras {
            fixed,
            disk_limits: self.disks().into_iter().map(|(_, disk)| limit(disk)).collect(),
            net_rates: self
                .devices
                .interface
                .iter()
                .filter(|card| card.tap().is_some())
                .map(InterfaceDevice::rate)
                .collect(),
            plugged: self.memory_device().map(super::memory::Device::plugged),
            further_addresses: self.devices.interface.iter().find_map(|card| card.filterref.as_ref()?.further()),
            usb: self.usb(),
            drivers_cd: drivers.and_then(DiskDevice::path).map(Path::to_owned),
        }
    }

    /// The path of the pseudo terminal of the first serial port. Only a running guest has one.
    pub(super) fn serial_port(&self) -> Option<&Path> {
        self.devices.serial.first()?.source.as_ref()?.path.as_deref()
    }

    /// The log file of the first serial port.
    pub(super) fn serial_log(&self) -> Option<&Path> {
        self.devices.serial.first()?.log.as_ref().map(|log| log.file.as_path())
    }

    /// The network cards on bridges of the host, in order.
    pub(super) fn cards(&self, vlans: impl Fn(&InterfaceDevice) -> String) -> Vec<LiveCard> {
        let bridged = self.devices.interface.iter().filter(|card| card.kind == "bridge");
        bridged
            .filter_map(|card| {
                Some(LiveCard { mac: card.mac.as_ref()?.address, bridge: card.bridge(), vlans: vlans(card) })
            })
            .collect()
    }

    pub(super) fn card(&self, mac: Mac) -> Option<&InterfaceDevice> {
        self.devices.interface.iter().find(|card| card.mac.as_ref().is_some_and(|there| there.address == mac))
    }
}

impl DiskDevice {
    fn is_drive(&self) -> bool {
        self.device == "cdrom"
    }

    pub(super) fn path(&self) -> Option<&Path> {
        self.source.as_ref()?.file.as_deref()
    }

    pub(super) fn alias(&self) -> Option<&str> {
        self.alias.as_ref().map(|alias| alias.name.as_str())
    }
}

impl InterfaceDevice {
    /// The name of the host's end.
    pub(super) fn tap(&self) -> Option<&str> {
        self.target.as_ref().map(|target| target.dev.as_str())
    }

    pub(super) fn is_up(&self) -> bool {
        self.link.as_ref().is_none_or(|link| link.state != "down")
    }

    /// In bytes per second; zero for no limit.
    pub(super) fn rate(&self) -> u64 {
        self.bandwidth.as_ref().and_then(|limit| limit.inbound.as_ref()).map_or(0, |rate| rate.kib.saturating_mul(1024))
    }

    /// The bridge that the card is connected to; empty, and so no valid bridge name, if there is none.
    pub(super) fn bridge(&self) -> String {
        self.source.as_ref().map(|source| source.bridge.clone()).unwrap_or_default()
    }

    pub(super) fn alias(&self) -> Option<&str> {
        self.alias.as_ref().map(|alias| alias.name.as_str())
    }
}

/// The digest of a definition without its metadata, so that writing a mark does not change it.
pub(super) fn digest(definition: &str) -> Blake3 {
    const END: &str = "</metadata>";
    let parts = definition.split_once("<metadata>");
    let split = parts.and_then(|(before, rest)| Some((before, rest.rfind(END).map(|at| &rest[at + END.len()..])?)));
    let (before, after) = split.unwrap_or((definition, ""));
    Blake3::of(format!("{before}{after}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// XML of libvirt 9, shortened.
    const RUNNING: &str = r#"<domain type='qemu' id='7'>
  <name>ec2</name>
  <metadata><waifud:domain xmlns:waifud="urn:waifud:domain:1"/></metadata>
  <memory unit='KiB'>4194304</memory>
  <currentMemory unit='KiB'>2097152</currentMemory>
  <vcpu placement='static' current='2'>4</vcpu>
  <vcpus><vcpu id='0' enabled='yes' hotpluggable='no' order='1'/></vcpus>
  <sysinfo type='smbios'><system>
    <entry name='manufacturer'>waifud</entry><entry name='product'>waifud VM</entry>
    <entry name='serial'>ds=nocloud-net;s=http://169.254.169.254/&lt;</entry>
  </system></sysinfo>
  <os firmware='efi'><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><loader secure='no'>/x</loader></os>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/><source file='/v/log &amp; b.qcow2' index='2'/>
      <backingStore type='file' index='9'><format type='qcow2'/><source file='/i/base'/><backingStore/></backingStore>
      <target dev='vdc' bus='virtio'/><serial>log</serial><alias name='virtio-disk2'/>
    </disk>
    <disk type='file' device='disk'>
      <source file='/v/a.qcow2' index='1'/><target dev='vda' bus='virtio'/><alias name='virtio-disk0'/>
    </disk>
    <disk type='file' device='disk'><source file='/v/a.seed'/><target dev='vdz' bus='virtio'/><readonly/></disk>
    <disk type='file' device='cdrom'><target dev='sda' bus='sata'/><readonly/><alias name='sata0-0-0'/></disk>
    <controller type='pci' index='0' model='pcie-root'><alias name='pcie.0'/></controller>
    <interface type='network'>
      <mac address='52:54:0a:4d:02:0e'/><source network='waifud'/><target dev='vnet0'/><alias name='net0'/>
    </interface>
    <interface type='bridge'><mac address='56:54:0a:4d:02:0e'/><source bridge='br0'/><alias name='net1'/></interface>
    <serial type='pty'><source path='/dev/pts/7'/><log file='/a' append='on'/></serial>
    <console type='pty'><source path='/dev/pts/9'/></console>
  </devices>
</domain>"#;

    #[test]
    fn parses_a_running_guest() {
        let guest = Description::parse(RUNNING).unwrap();
        assert!(guest.is_active() && guest.is_emulated() && guest.has_seed());
        assert_eq!(guest.machine().to_string(), "pc-q35-7.2");
        assert_eq!(guest.cpus(), Cpus { current: 2, most: 4 });
        assert_eq!(guest.memory(), Memory { current: ByteSize::gib(2), most: ByteSize::gib(4) });
        let disks: Vec<_> = guest.disks().iter().map(|(slot, disk)| (*slot, disk.path(), disk.alias())).collect();
        let path = |path| Some(Path::new(path));
        assert_eq!(
            disks,
            [
                (None, path("/v/a.qcow2"), Some("virtio-disk0")),
                (Some(1), path("/v/log & b.qcow2"), Some("virtio-disk2"))
            ]
        );
        let drive = guest.drive().unwrap();
        assert_eq!((drive.target.dev.as_str(), drive.target.bus.as_str(), drive.path()), ("sda", "sata", None));
        let lan: Mac = "56:54:0a:4d:02:0e".parse().unwrap();
        assert_eq!(
            guest.cards(|_| String::new()),
            [LiveCard { mac: lan, bridge: "br0".to_owned(), vlans: String::new() }]
        );
        assert_eq!(guest.card(lan).and_then(InterfaceDevice::alias), Some("net1"));
        assert!(guest.disk(Some(0)).is_none() && guest.card(Mac([0; 6])).is_none());
        assert_eq!(guest.serial_port(), path("/dev/pts/7"), "a disk's serial number is no serial port");
        assert_eq!(guest.serial_log(), path("/a"));
        assert_eq!(guest.smbios().serial, "ds=nocloud-net;s=http://169.254.169.254/<");
    }

    #[test]
    fn parses_a_minimal_guest() {
        let xml = "<domain type='kvm'><memory unit='KiB'>1024</memory><currentMemory unit='KiB'>1024</currentMemory>\
                   <vcpu>3</vcpu><devices/></domain>";
        let guest = Description::parse(xml).unwrap();
        assert!(
            !guest.is_active()
                && !guest.is_emulated()
                && guest.disks().is_empty()
                && guest.drive().is_none()
                && guest.taps().next().is_none()
                && guest.serial_port().is_none()
        );
        assert_eq!(guest.cpus(), Cpus { current: 3, most: 3 });
        assert!(Description::parse("<domain/>").is_err() && Description::parse("<dom").is_err());
    }

    #[test]
    fn digest_ignores_metadata() {
        let of =
            |mark: &str, cpus: u32| digest(&format!("<domain><metadata>{mark}</metadata><vcpu>{cpus}</vcpu></domain>"));
        assert_eq!(of("<a/>", 1), of("<b><metadata></metadata></b>", 1));
        assert_ne!(of("<a/>", 1), of("<a/>", 2));
        assert_eq!(digest("<domain/>"), digest("<domain/>"));
    }
}
