//! A VM in the replicated state: its desired state. The observed state travels by gossip and is never stored here.

use crate::{
    cloud_init::{self, CloudInit, Datasource},
    digest::Blake3,
    expiry::Expiry,
    hardware::Hardware,
    ids::{Generation, NodeId, VmId},
    import::Removal,
    labels::Labels,
    migration::Moves,
    name::{PoolName, TemplateName, VmName},
    safety::Origins,
    size::ByteSize,
    storage::DiskHistory,
    time::Timestamp,
};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::Ipv4Addr, ops::Not, str::FromStr};

/// The desired state of one VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vm {
    /// Its id; also the name and UUID of its libvirt domain.
    pub id: VmId,
    /// Its name; unique in the cluster.
    pub name: VmName,
    /// The owner: the only node that may run its disk.
    pub node: NodeId,
    pub spec: VmSpec,
    pub desired: Desired,
    pub phase: Phase,
    /// Its address; unique in the cluster.
    pub ip: Ipv4Addr,
    /// The MAC of its network card; unique in the cluster.
    pub mac: Mac,
    /// Increases with every change of `spec`, `desired` or `name`.
    pub generation: Generation,
    /// The number of the guest's current life, from one. cloud-init runs its steps once in each life.
    pub instance: u32,
    /// The number of the current root disk, from one. It increases when the VM is recreated.
    pub disk_life: u32,
    /// How often a reboot was requested.
    pub reboots: u32,
    /// The generation that asked for one boot from the CD, until the guest has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cd_boot: Option<Generation>,
    /// How long the guest may take to shut down, in seconds, as given with the last stop or reboot. With none, they
    /// never force it off; with zero, immediately.
    pub grace: Option<u32>,
    /// The log time of the last power command (start, stop, pause, resume or reboot), even if it changed nothing.
    /// Every VM in the state has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_at: Option<Timestamp>,
    /// While the VM is being deleted: delete its disks immediately instead of keeping them for a while.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub delete_now: bool,
    /// While the VM is being deleted: what else happens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal: Option<Removal>,
    /// Its restores and recreations.
    #[serde(default, skip_serializing_if = "DiskHistory::is_empty")]
    pub history: DiskHistory,
    /// Its move to another node.
    #[serde(default, skip_serializing_if = "Moves::is_empty")]
    pub moves: Moves,
    /// The request to delete it later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// When it was created, in log time.
    pub created_at: Timestamp,
}

impl Vm {
    /// The id by which cloud-init recognises a new life of the guest.
    pub fn instance_id(&self) -> String {
        cloud_init::instance_id(self.guest_id(), self.instance)
    }

    /// The id that its instance-ids are made from, and that its backups belong to. A restored VM inherits it.
    pub fn guest_id(&self) -> VmId {
        self.history.identity.map_or(self.id, |identity| identity.id)
    }

    /// The VM generation ID of its guest. A copy and a restored backup have another id. A restored snapshot and a failover to a
    /// replica give it another root disk, whose number alone could repeat after an older state was put back.
    pub fn generation_id(&self) -> Option<uuid::Uuid> {
        let origin = self.history.restore.map(|restore| format!("{} {}", restore.snapshot, restore.born));
        let digest = Blake3::of(format!("{} {} {}", self.id, self.disk_life, origin.unwrap_or_default()).as_bytes());
        digest.0.first_chunk().copied().map(uuid::Uuid::from_bytes).filter(|_| self.spec.hardware.generation_id)
    }

    /// The MAC addresses of its cards on bridges, in their order.
    pub fn bridge_macs(&self) -> Vec<Mac> {
        let hardware = &self.spec.hardware;
        (0..).take(hardware.bridges.len()).map(|number| hardware.card_mac(self.mac, number)).collect()
    }

    pub fn last_name(&self) -> &VmName {
        self.history.deletion.as_ref().map_or(&self.name, |deletion| &deletion.name)
    }

    /// True while it is being given back to libvirt.
    pub const fn is_released(&self) -> bool {
        matches!(self.removal, Some(Removal::Release { .. }))
    }

    /// The highest number that a life of its guest has had.
    pub fn highest_instance(&self) -> u32 {
        self.instance.max(self.history.highest_instance)
    }

    /// The further addresses that its guest may use now.
    pub fn further_addresses(&self) -> crate::name::Names<Ipv4Addr> {
        let counts = self.phase == Phase::Live && !self.spec.passive && self.spec.hardware.cluster_card;
        if counts { self.spec.further_addresses.clone() } else { Default::default() }
    }

    /// The nodes that hold memory for it: its own, those of its replicas, and the target of its move.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        let [present, next] = self.replica_nodes();
        [Some(self.node), present, next, self.moves.current.as_ref().map(|of| of.to)].into_iter().flatten()
    }

    fn replica_nodes(&self) -> [Option<NodeId>; 2] {
        [&self.moves.replica, &self.moves.next_replica].map(|replica| replica.as_ref().map(|of| of.node))
    }

    /// What it takes of its node's capacity.
    pub fn allocation(&self) -> Allocation {
        Allocation { replicas: self.replica_nodes(), ..self.spec.allocation(self.desired) }
    }
}

/// What a VM takes of its node's capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allocation {
    pub cpus: u32,
    /// Memory, without what QEMU itself needs.
    pub memory: ByteSize,
    /// Space in the default pool.
    pub disk: ByteSize,
    /// The nodes that hold the same memory and space for its present and its next replica.
    pub replicas: [Option<NodeId>; 2],
}

crate::vm_struct! {
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct VmSpec {
        {
            pub cpus: u32,
            pub memory: ByteSize,
            pub disk: ByteSize,
            /// The template version that the root disk is created from.
            pub image: ImageRef,
            pub cloud_init: CloudInit,
            pub labels: Labels,
        }
        stored(restart)
        stored(upkeep)
        {
            pub hardware: Hardware,
            /// Since feature level 5.
            #[serde(default, skip_serializing_if = "Origins::is_empty")]
            pub origins: Origins,
        }
    }
}

impl VmSpec {
    pub fn new(cpus: u32, memory: ByteSize, disk: ByteSize, image: ImageRef) -> Self {
        crate::vm_value! {
            Self {
                cpus, memory, disk, image,
                cloud_init: CloudInit::default(),
                labels: Labels::default(),
                hardware: Hardware::default(),
                origins: Origins::default(),
            } default general
        }
    }

    /// What a VM with this specification takes of its node's capacity. A stopped VM keeps its memory and disks, so that it
    /// can start again. Its CPUs do not count: if too many CPUs are busy, guests are only slower.
    pub fn allocation(&self, desired: Desired) -> Allocation {
        Allocation {
            cpus: if desired == Desired::Stopped { 0 } else { self.cpus },
            memory: self.memory_promised(),
            disk: self.allocated_in(&PoolName::default()),
            replicas: [None; 2],
        }
    }

    /// Whether waifud writes its network-config, because it has other cards than the cluster's alone.
    pub fn generates_network_config(&self) -> bool {
        let Hardware { lan_dhcp, cluster_card, bridges, .. } = &self.hardware;
        // Without the cluster's card, the disk with the network-config is also the only way for the other documents.
        let is_needed = match cluster_card {
            true => *lan_dhcp && !bridges.is_empty(),
            false => *lan_dhcp || self.cloud_init != CloudInit::default(),
        };
        is_needed && self.cloud_init.datasource == Datasource::NoCloud && self.cloud_init.network_config.is_none()
    }

    /// Whether its guest reads the cloud-init documents from a disk, because one of them is needed before there is a network.
    pub fn has_seed_disk(&self) -> bool {
        self.cloud_init.network_config.is_some() || self.generates_network_config()
    }

    /// The memory that is allocated to it. The guest boots with this much and can use all of it until its balloon
    /// driver runs.
    pub fn memory_promised(&self) -> ByteSize {
        self.hardware.memory_max.unwrap_or(self.memory).max(self.memory)
    }

    /// Takes the rights, limits and upkeep of the VM whose place it gets. They may have changed since its own time.
    pub fn keep_terms_of(&mut self, present: &Self) {
        let (own, theirs) = (&mut self.hardware, &present.hardware);
        (own.disk_rate, own.disk_iops, own.net_rate) = (theirs.disk_rate, theirs.disk_iops, theirs.net_rate);
        own.any_mac = theirs.any_mac;
        self.further_addresses = present.further_addresses.iter().copied().filter(|_| self.outside.is_all()).collect();
        (self.autostart, self.restart) = (present.autostart, present.restart);
        self.description.clone_from(&present.description);
        if !present.outside.is_all() {
            self.also_reaches.clone_from(&present.also_reaches);
        }
    }

    /// The same with the memory that its QEMU needs.
    pub fn memory_taken(&self) -> ByteSize {
        self.memory_promised() + crate::placement::QEMU_MEMORY
    }

    /// The pool and the size of each disk, the root disk first.
    pub fn disks(&self) -> impl Iterator<Item = (&PoolName, ByteSize)> {
        let data = self.hardware.disks.iter().map(|disk| (self.hardware.pool_of(&disk.name), disk.size));
        std::iter::once((&self.hardware.pool, self.disk)).chain(data)
    }

    pub fn allocated_in(&self, pool: &PoolName) -> ByteSize {
        self.disks().filter(|(name, _)| *name == pool).map(|(_, size)| size).sum()
    }

    /// The disk space that is allocated to it: the total of all its disks.
    pub fn disk_promised(&self) -> ByteSize {
        self.disk + self.hardware.disks_size()
    }
}

/// A template version, with the name of the template it was chosen from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRef {
    pub template: TemplateName,
    /// BLAKE3 of the version's bytes. The VM keeps this version until it is recreated.
    pub version: Blake3,
}

impl ImageRef {
    const NO_VERSION: Blake3 = Blake3([0; 32]);

    /// What a VM without a template has, such as a copy.
    pub fn none() -> Self {
        Self { template: TemplateName::none(), version: Self::NO_VERSION }
    }

    pub fn is_none(&self) -> bool {
        self.version == Self::NO_VERSION && self.template == TemplateName::none()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Desired {
    Running,
    /// The VM is off; it keeps its disks and address.
    Stopped,
    /// The VM is paused: it keeps its memory, but executes no instructions.
    Paused,
}

/// A console of a VM, and how it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Console {
    /// The serial port, with input.
    Serial,
    SerialReadOnly,
    /// The screen, with keyboard and mouse.
    Screen,
    /// A command that the guest's agent runs.
    Command,
    /// A file that the guest's agent reads.
    FileRead,
    /// A file that the guest's agent writes.
    FileWrite,
    /// A shell over SSH, which the client opens itself.
    Ssh,
}

impl fmt::Display for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serial => "serial",
            Self::SerialReadOnly => "serial (read only)",
            Self::Screen => "screen",
            Self::Command => "command",
            Self::FileRead => "file (read)",
            Self::FileWrite => "file (written)",
            Self::Ssh => "ssh",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Live,
    /// Its owner is deleting it. Name, address and MAC stay taken until the owner confirms the deletion or is itself
    /// removed.
    Deleting,
}

/// What to do when a VM stops by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Start it again after a crash, but not after a shutdown from inside, which is taken as intended.
    #[default]
    OnFailure,
    Always,
    Never,
}

impl fmt::Display for RestartPolicy {
    /// The name in the API and on the command line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::OnFailure => "on_failure",
            Self::Always => "always",
            Self::Never => "never",
        })
    }
}

/// A MAC address (EUI-48).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mac(pub [u8; 6]);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a MAC address (six hex pairs with colons)")]
pub struct MacError(String);

impl Mac {
    /// The MAC for a guest address: QEMU's `52:54` (locally administered), followed by the four octets.
    ///
    /// Addresses are unique in the cluster, so MACs are too, and each can be computed from the other.
    pub const fn of(ip: Ipv4Addr) -> Self {
        let [a, b, c, d] = ip.octets();
        Self([0x52, 0x54, a, b, c, d])
    }

    /// Whether a VM in this network has this MAC, or may get it.
    pub fn belongs_to(self, network: Ipv4Net) -> bool {
        self == Self::of(self.last_octets()) && network.contains(&self.last_octets())
    }

    /// The last four octets, which [`Self::of`] takes from an address.
    pub const fn last_octets(self) -> Ipv4Addr {
        let [_, _, a, b, c, d] = self.0;
        Ipv4Addr::new(a, b, c, d)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        f.pad(&format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}"))
    }
}

impl FromStr for Mac {
    type Err = MacError;

    fn from_str(text: &str) -> Result<Self, MacError> {
        let refuse = || MacError(text.chars().take(40).collect());
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let part = parts.next().filter(|p| p.len() == 2).ok_or_else(refuse)?;
            *byte = u8::from_str_radix(part, 16).map_err(|_| refuse())?;
        }
        if parts.next().is_some() { Err(refuse()) } else { Ok(Self(bytes)) }
    }
}

crate::stored_as_text!(Mac);

#[cfg(test)]
pub(crate) mod samples {
    use super::*;
    use crate::command::CreateVm;

    pub(crate) fn vm() -> Vm {
        let image = ImageRef { template: TemplateName::new("tiny").unwrap(), version: Blake3::of(b"tiny") };
        let create = CreateVm {
            id: VmId::from_random([1; 16]),
            name: VmName::new("web-1").unwrap(),
            node: NodeId::from_random(1),
            spec: VmSpec::new(1, ByteSize::mib(512), ByteSize::gib(10), image),
            desired: Desired::Running,
            past: None,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: None,
            address: None,
        };
        create.record(Ipv4Addr::new(10, 77, 1, 2), Timestamp(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mac_is_derived_from_address() {
        let mac = Mac::of(Ipv4Addr::new(10, 77, 2, 14));
        assert_eq!(mac.to_string(), "52:54:0a:4d:02:0e");
        assert_eq!(mac.to_string().parse(), Ok(mac));
        assert!("52:54:0a:4d:02".parse::<Mac>().is_err());
        assert!("52:54:0a:4d:02:0e:00".parse::<Mac>().is_err());
    }

    #[test]
    fn stopped_vm_takes_no_cpus() {
        let mut vm = samples::vm();
        vm.desired = Desired::Stopped;
        let Allocation { cpus, memory, disk, .. } = vm.allocation();
        assert_eq!((cpus, memory, disk), (0, ByteSize::mib(512), ByteSize::gib(10)));
        vm.desired = Desired::Paused;
        assert_eq!(vm.allocation().cpus, 1);
    }
}
