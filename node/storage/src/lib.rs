//! A node's storage: the images of templates, and the disks of VMs.
//!
//! This crate knows neither the cluster nor libvirt, and is tested without them. Its callers decide what may be used or
//! deleted, and provide the connections to other nodes.

pub mod images;
pub mod mounts;
pub mod owner;
pub mod room;
pub mod servers;
pub mod volumes;

#[cfg(test)]
mod small_disk;
