//! What a node observes of its VMs, compact enough for gossip. It is never stored, and apply never reads it.
//!
//! A VM's observation is one gossip value of at most 64 bytes, published only when something changes. The resource
//! use of all VMs of a node is packed into a few values. Errors and progress stay with the owner, which returns them
//! on request.

mod letters;
mod usage;

pub use letters::{Letter, LetterSet};
pub use usage::VmUsage;

use crate::{
    ids::{Generation, VmId},
    time::Timestamp,
    vm::Desired,
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VmState {
    /// The owner has not started yet.
    Pending,
    /// The template version is being downloaded.
    Fetching,
    /// Disk, address and domain are being created.
    Preparing,
    Running,
    /// The guest is paused by libvirt.
    Paused,
    /// The guest was asked to shut down.
    Stopping,
    Stopped,
    Crashed,
    /// The desired state cannot be reached for now; the owner keeps trying and has the error.
    Failed,
    /// Disk and domain are being removed.
    Deleting,
    /// The owner does not know the state, because its hypervisor does not answer.
    Unknown,
}

const STATES: [(VmState, &str); 11] = [
    (VmState::Pending, "pending"),
    (VmState::Fetching, "fetching"),
    (VmState::Preparing, "preparing"),
    (VmState::Running, "running"),
    (VmState::Paused, "paused"),
    (VmState::Stopping, "stopping"),
    (VmState::Stopped, "stopped"),
    (VmState::Crashed, "crashed"),
    (VmState::Failed, "failed"),
    (VmState::Deleting, "deleting"),
    (VmState::Unknown, "unknown"),
];

impl VmState {
    pub const fn of(desired: Desired) -> Self {
        match desired {
            Desired::Running => Self::Running,
            Desired::Stopped => Self::Stopped,
            Desired::Paused => Self::Paused,
        }
    }

    /// The name in the API and on the command line.
    pub fn as_str(self) -> &'static str {
        STATES.iter().find(|(state, _)| *state == self).map_or("unknown", |(_, word)| word)
    }

    /// The names of all states, in the order of a VM's life.
    pub fn words() -> [&'static str; STATES.len()] {
        STATES.map(|(_, word)| word)
    }
}

impl fmt::Display for VmState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for VmState {
    type Err = ObservedError;

    fn from_str(text: &str) -> Result<Self, ObservedError> {
        STATES
            .iter()
            .find(|(_, word)| *word == text)
            .map(|(state, _)| *state)
            .ok_or_else(|| ObservedError(text.chars().take(80).collect()))
    }
}

/// A gossip value that could not be parsed. It comes from a newer or faulty peer and is ignored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an observation")]
pub struct ObservedError(String);

/// How the owner has detected a guest since its last start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeenBy {
    /// It took a DHCP lease for its address.
    Lease,
    /// It answered for its address on the link (ARP).
    Arp,
    /// The guest agent reported its address.
    Agent,
    /// It requested its metadata.
    Metadata,
}

/// The name under which `waifud-api` has released it.
pub use SeenBy as Sighting;

impl Letter for SeenBy {
    const ALL: &'static [(Self, char)] =
        &[(Self::Lease, 'l'), (Self::Arp, 'a'), (Self::Agent, 'g'), (Self::Metadata, 'm')];
}

/// The ways in which a guest was detected.
pub type SeenBySet = LetterSet<SeenBy>;

/// A pending change: a part of a VM's record that the running guest takes up only at its next start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Waiting {
    Cpus,
    Memory,
    /// The size of a disk, or a new or removed disk.
    Disks,
    /// Firmware or CPU model.
    Hardware,
    Cd,
    Network,
    /// The data that the firmware passes to cloud-init.
    CloudInit,
}

impl Letter for Waiting {
    const ALL: &'static [(Self, char)] = &[
        (Self::Cpus, 'c'),
        (Self::Memory, 'm'),
        (Self::Disks, 'd'),
        (Self::Hardware, 'h'),
        (Self::Cd, 'o'),
        (Self::Network, 'n'),
        (Self::CloudInit, 'i'),
    ];
}

/// The letter of [`VmObservation::cloud_init_done`]. It is written among those of [`SeenBySet`], because nodes of 0.4
/// ignore unknown letters there. They would refuse the whole observation if it had a field of its own.
const DONE: &str = "d";
/// The letter of [`VmObservation::unseen`], written in the same place for the same reason.
const UNSEEN: &str = "u";
/// The same for [`VmObservation::lacks_memory`].
const LACKS_MEMORY: &str = "w";

/// The changes that are pending until the next start.
pub type Waits = LetterSet<Waiting>;

/// One VM as its owner observes it. The text form is the gossip value: `running 3 1760000000000 lmd -`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VmObservation {
    pub state: VmState,
    /// The generation that was observed. If it is older than the record's, the owner is still working on the change.
    pub generation: Generation,
    /// Since when, by the owner's clock.
    pub since: Timestamp,
    /// How the guest was detected since its last start.
    pub seen_by: SeenBySet,
    /// The guest has reported that cloud-init finished, in the current life of the VM. A restart does not begin a new
    /// life.
    pub cloud_init_done: bool,
    /// The guest runs, but has not answered at its address for minutes.
    pub unseen: bool,
    /// It has failed only because its node has no memory for it yet. Builds before feature level 5 do not report that.
    pub lacks_memory: bool,
    /// The changes that are pending until the next start.
    pub waits: Waits,
}

impl VmObservation {
    /// For a guest that was not detected yet and has no pending changes.
    pub const fn new(state: VmState, generation: Generation, since: Timestamp) -> Self {
        Self {
            state,
            generation,
            since,
            seen_by: SeenBySet::NONE,
            cloud_init_done: false,
            unseen: false,
            lacks_memory: false,
            waits: Waits::NONE,
        }
    }

    pub fn key(vm: VmId) -> String {
        format!("vm/{vm}")
    }

    pub fn vm_of_key(key: &str) -> Option<VmId> {
        key.strip_prefix("vm/")?.parse().ok()
    }
}

impl fmt::Display for VmObservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = if self.cloud_init_done { DONE } else { "" };
        let unseen = if self.unseen { UNSEEN } else { "" };
        let memory = if self.lacks_memory { LACKS_MEMORY } else { "" };
        let Self { state, generation, since, seen_by, waits, .. } = self;
        write!(f, "{state} {generation} {} {seen_by}{done}{unseen}{memory} {waits}", since.0)
    }
}

impl FromStr for VmObservation {
    type Err = ObservedError;

    fn from_str(text: &str) -> Result<Self, ObservedError> {
        let refuse = || ObservedError(text.chars().take(80).collect());
        let mut words = text.split(' ');
        let mut word = || words.next().ok_or_else(refuse);
        let state = word()?.parse()?;
        let generation = Generation(word()?.parse().map_err(|_| refuse())?);
        let since = Timestamp(word()?.parse().map_err(|_| refuse())?);
        let seen_by = word()?;
        let (cloud_init_done, unseen) = (seen_by.contains(DONE), seen_by.contains(UNSEEN));
        let lacks_memory = seen_by.contains(LACKS_MEMORY);
        let (seen_by, waits) = (seen_by.parse()?, word()?.parse()?);
        let observation = Self { state, generation, since, seen_by, cloud_init_done, unseen, lacks_memory, waits };
        if words.next().is_some() { Err(refuse()) } else { Ok(observation) }
    }
}

/// The gossip key by which a node announces that it holds a template version; its value is empty.
pub fn image_key(version: crate::digest::Blake3) -> String {
    format!("image/{version}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observations_are_short_and_round_trip() {
        let seen_by: SeenBySet = SeenBy::ALL.iter().map(|(one, _)| *one).collect();
        let waits: Waits = Waiting::ALL.iter().map(|(one, _)| *one).collect();
        assert_eq!((seen_by.iter().count(), waits.iter().count()), (SeenBy::ALL.len(), Waiting::ALL.len()));
        assert!(SeenBy::ALL.iter().all(|(_, letter)| ![DONE, UNSEEN, LACKS_MEMORY].concat().contains(*letter)));
        // The timestamp is in the year 2286.
        let (generation, since) = (Generation(u64::MAX), Timestamp(9_999_999_999_999));
        for ((state, word), set) in STATES.into_iter().flat_map(|state| [(state, false), (state, true)]) {
            let [cloud_init_done, unseen, lacks_memory] = [set; 3];
            let seen =
                VmObservation { state, generation, since, seen_by, cloud_init_done, unseen, lacks_memory, waits };
            let text = seen.to_string();
            assert!(text.len() <= 64 && text.starts_with(word), "{text}");
            assert_eq!(text.parse(), Ok(seen));
        }
        for bad in [
            "",
            "running",
            "running 1",
            "running 1 2",
            "running 1 2 -",
            "running 1 2 - - 3",
            "walking 1 2 - -",
            "running x 2 - -",
            "running 1 2 L -",
        ] {
            assert!(bad.parse::<VmObservation>().is_err(), "{bad}");
        }
        assert_eq!("lz".parse(), Ok(SeenBySet::NONE.and(SeenBy::Lease)), "z is a newer version's");
        assert_eq!(SeenBySet::NONE.to_string().parse(), Ok(SeenBySet::NONE));
        let done = VmObservation {
            cloud_init_done: true,
            ..VmObservation::new(VmState::Running, Generation(1), Timestamp(2))
        };
        assert_eq!((done.to_string().as_str(), "running 1 2 -d -".parse()), ("running 1 2 -d -", Ok(done)));
        let vm = VmId::from_random([7; 16]);
        assert_eq!(VmObservation::vm_of_key(&VmObservation::key(vm)), Some(vm));
    }
}
