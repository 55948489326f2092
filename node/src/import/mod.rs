//! Translates between VMs and plain libvirt domains, for imports and releases. Pure: `jobs` carries them out.

mod cards;
mod disks;
mod extras;
mod losses;
mod plain;
mod read;
#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;

pub(crate) use disks::disk_paths;
pub(crate) use plain::{Place, PlainDomain, hardware_summary, variables_file};
pub(crate) use read::{Host, Reading, read};

/// What users read before an import: one sentence for each finding.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) changes: Vec<String>,
    /// What the VM will not have.
    pub(crate) losses: Vec<String>,
    /// Why the domain cannot be imported.
    pub(crate) obstacles: Vec<String>,
}
