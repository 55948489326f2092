//! Translates between VMs and plain libvirt domains, for imports and releases. Pure: `vms/import` carries them out.

mod cards;
mod disks;
mod extras;
mod losses;
mod plain;
mod read;
pub mod samples;
#[cfg(test)]
mod tests;

pub use disks::disk_paths;
pub use plain::{Place, PlainDomain, hardware_summary, variables_file};
pub use read::{Host, Reading, read};

/// What users read before an import: one sentence for each finding.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    pub changes: Vec<String>,
    /// What the VM will not have.
    pub losses: Vec<String>,
    /// Why the domain cannot be imported.
    pub obstacles: Vec<String>,
}
