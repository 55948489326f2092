//! What guests get besides CPU, memory and disks: metadata, the mesh, names and forwards; their usage; their end with the host.
//!
//! Metadata comes from the local state, with or without a quorum. Rendered documents are cached until the VM's record or the
//! cluster's defaults change. A VM's owner also writes to Redis, if it is configured. Other nodes read it only when their state
//! is older than the domain that they run. Entries are authenticated, so Redis can lose data but not forge it (`docs/cache.md`).
//!
//! When a guest reports that cloud-init has finished, waifud records it in the domain's metadata, because cloud-init reports it
//! only once in each life of the VM.
//!
//! The mesh's interface, rules and routes stay when the daemon stops. After a restart, traffic continues as soon as the data
//! plane has taken over the interface.

pub(crate) mod addresses;
pub(crate) mod cache;
pub(crate) mod closed;
pub(crate) mod documents;
pub(crate) mod end_lease;
pub(crate) mod firewall;
pub(crate) mod forwards;
pub(crate) mod further_addresses;
pub(crate) mod host_registration;
pub(crate) mod instance;
pub(crate) mod ipv6;
pub(crate) mod lan;
pub(crate) mod mesh;
pub(crate) mod mesh_probe;
pub(crate) mod stop_guests;
pub(crate) mod storage_servers;
pub(crate) mod usage;
