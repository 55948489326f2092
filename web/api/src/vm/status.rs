//! The observed state of a VM.

use crate::{
    agent::GuestAgent,
    app::AppHealth,
    migration::Migration,
    replica::{Protection, Replica},
    safety::Origins,
    schema,
    time::Time,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{
    name::NodeName,
    observed::{SeenBy, VmState, Waiting},
    size::ByteSize,
};

/// The observed state of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmStatus {
    /// The last state that its owner reported, or `pending` if there is no report yet.
    #[schema(value_type = schema::VmState)]
    pub state: VmState,
    /// Since when it has been in this state, by the owner's clock.
    pub since: Option<Time>,
    /// True until the owner has applied the last change of the desired state.
    pub pending: bool,
    /// The kinds of changes that the running guest cannot apply before its next start. `changes` has the details.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<schema::Waiting>)]
    pub waits: Vec<Waiting>,
    /// The pending changes, each with its current and desired value. Lists omit this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<PendingChange>,
    /// The progress while its node fetches the template's image. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetching: Option<Fetching>,
    /// Why its running guest cannot start from its CD. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_warning: Option<String>,
    /// Only in the dry run of a deletion: true if it could not be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_is_final: Option<bool>,
    /// What its owner is currently doing for the VM. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doing: Option<String>,
    /// Why its owner does nothing although the desired state is not reached. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// What it keeps although its record says otherwise, because an older state was put back. It needs an adoption.
    /// Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ahead: Option<String>,
    /// Its move to another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
    /// The emptied node that it has left. It returns when that node is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub home: Option<NodeName>,
    /// Why it neither leaves a node that is being emptied, nor returns home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stays: Option<String>,
    /// The copy of its disks on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<Replica>,
    /// Present if its failover is automatic, unless it is on Ceph or NFS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
    /// Present if a safety rule has given it a value or cannot, or a person has switched one off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origins: Option<Origins>,
    /// How often the guest has crashed and was restarted since it last ran well. Lists omit this.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restarts: u32,
    /// How its owner has detected the guest on the network since its last start. If this is empty, the address is
    /// allocated but was not seen in use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<schema::Sighting>)]
    pub met: Vec<SeenBy>,
    /// Its IPv6 address in the cluster's network, once the guest has taken that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = Ipv6)]
    pub ipv6: Option<std::net::Ipv6Addr>,
    /// The addresses that the guest uses on its cards on bridges. It chooses them, so they prove nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub lan_addresses: Vec<std::net::IpAddr>,
    /// True if the guest runs but has not answered at its address for minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unseen: bool,
    /// True if the guest reported that cloud-init has finished for the current `instance_id`. All modules have run,
    /// but some may have failed. Absent if there is no report, for example because the guest does not run cloud-init.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cloud_init_done: bool,
    /// The guest agent, which runs commands and transfers files. Absent if the guest is not running or has
    /// started none. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<GuestAgent>,
    /// Present if it is an app. Its owner asks the guest every 30 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppHealth>,
    /// The load of all its CPUs together, in percent, which the owner measures every 30 seconds. Absent while the
    /// guest is not running, before the second measurement, and while the owner is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u8>,
    /// The memory in use, in bytes: what the guest's kernel could not give to another program. Absent if the guest
    /// does not report it, which requires a balloon driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory_used: Option<ByteSize>,
    /// Present while the owner is silent. `state` is then the last reported state, not the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<Silent>,
    /// Why the desired state could not be reached, if known. Lists omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<LastError>,
}

/// A change that takes effect at the guest's next start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingChange {
    /// The field.
    pub field: String,
    /// The value in the running guest.
    pub now: String,
    /// The value after the next start.
    pub wanted: String,
    /// Why the change cannot be applied before.
    pub why: String,
}

/// The progress of fetching an image to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Fetching {
    /// The number of bytes already fetched.
    #[schema(value_type = u64)]
    pub done: ByteSize,
    /// The total number of bytes.
    #[schema(value_type = u64)]
    pub total: ByteSize,
}

/// The silence of a VM's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Silent {
    /// Since when the owner has been silent, if the answering node knows.
    pub since: Option<Time>,
}

/// The error that prevents a VM from reaching its desired state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastError {
    /// The owner's error message.
    pub message: String,
    /// When it happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// The number of failed attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// When the next attempt is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_try: Option<Time>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}
