//! The settings of the connections to libvirt.

use std::time::Duration;
use waifud_model::ids::ClusterId;
use waifud_storage::volumes::DiskPlaces;

/// How to reach libvirt, and the deadlines for its calls.
#[derive(Debug, Clone)]
pub struct LibvirtConfig {
    /// The connection's URI: `qemu:///system`.
    pub uri: String,
    /// The cluster of this node. Domains marked with another cluster are foreign.
    pub cluster: ClusterId,
    /// The deadline for a query. It is longer than libvirt's own keep-alive (20 s), which closes a dead connection
    /// cleanly.
    pub look: Duration,
    /// The deadline for a change. libvirt itself waits up to 30 s for a busy domain, and for a guest to be killed.
    pub change: Duration,
    /// Without this, all guests count as those of the default pool.
    pub places: Option<DiskPlaces>,
}

impl LibvirtConfig {
    /// The system's libvirt, with the default deadlines.
    pub fn system(cluster: ClusterId) -> Self {
        Self {
            uri: "qemu:///system".to_owned(),
            cluster,
            look: Duration::from_secs(25),
            change: Duration::from_secs(60),
            places: None,
        }
    }
}
