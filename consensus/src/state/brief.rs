//! Records for lists, without their costly parts. A guest's documents may be many times larger than the rest of its VM, and
//! SQLite stores them on separate pages. Most of the time for reading a node goes into its packed fields.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use waifud_model::{
    cloud_init::UserData,
    digest::{Blake3, Fingerprint},
    ids::NodeId,
    name::NodeName,
    vm::Vm,
};

/// A node's identity and addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeBrief {
    pub id: NodeId,
    pub name: NodeName,
    pub advertise: SocketAddr,
    pub fingerprint: Fingerprint,
    pub subnet: Ipv4Net,
}

/// A VM, with only the digests and sizes of its guest's documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VmBrief {
    /// The record. In `spec.cloud_init` the documents are missing.
    pub vm: Vm,
    pub user_data: Option<DocumentBrief>,
    pub network_config: Option<DocumentBrief>,
}

/// The public facts about a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentBrief {
    /// BLAKE3 of its bytes.
    pub digest: Blake3,
    /// Its size in bytes.
    pub size: u64,
}

impl From<&UserData> for DocumentBrief {
    fn from(document: &UserData) -> Self {
        Self { digest: Blake3::of(document.as_bytes()), size: document.as_bytes().len() as u64 }
    }
}

impl From<Vm> for VmBrief {
    /// Drops the documents.
    fn from(mut vm: Vm) -> Self {
        let cloud_init = &mut vm.spec.cloud_init;
        let (user_data, network_config) = (cloud_init.user_data.take(), cloud_init.network_config.take());
        Self {
            vm,
            user_data: user_data.as_ref().map(Into::into),
            network_config: network_config.as_ref().map(Into::into),
        }
    }
}
