//! What guests get besides CPU, memory and disks: metadata, the mesh and names; their usage; their end with the host.

pub(crate) mod cache;
pub(crate) mod documents;
pub(crate) mod host_registration;
pub(crate) mod instance;
pub(crate) mod lan;
pub(crate) mod mesh;
pub(crate) mod mesh_probe;
pub(crate) mod stop_guests;
pub(crate) mod usage;
