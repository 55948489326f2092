//! Templates: named series of immutable image versions.

mod command;
mod download;
mod settings;
mod system;
mod upstream;

pub use command::{Publication, TemplateCommand};
pub use download::{Claim, DownloadJob, Progress, RemoteFile, RemoteHead, Validator};
pub use settings::{Followed, TemplateSettings};
pub use system::{GuestSystem, UserName, UserNameError};
pub use upstream::{CatalogEntry, Location, Upstream};

use crate::{
    checksum::Checksum,
    digest::{Blake3, Sha256, Sha512},
    ids::NodeId,
    labels::Labels,
    name::TemplateName,
    node::Arch,
    scope::Scope,
    size::ByteSize,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

/// One immutable version of a template. The same image may be a version of several templates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateVersion {
    pub template: TemplateName,
    /// BLAKE3 of the published file, which identifies the version.
    pub version: Blake3,
    /// SHA-256 of the published file.
    pub sha256: Sha256,
    /// Number of stored bytes.
    pub size: ByteSize,
    /// Size of the disk that a guest sees. No VM's disk may be smaller.
    pub virtual_size: ByteSize,
    pub format: ImageFormat,
    pub source: Source,
    /// The node that added it, and so the first that has it.
    pub origin: NodeId,
    /// When it was added, in log time. A template's name without a version refers to its newest one.
    pub added_at: Timestamp,
    /// SHA-512 of the published file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha512: Option<Sha512>,
    /// What is recorded about the system in the image. Read it with [`Self::guest`].
    #[serde(default, skip_serializing_if = "GuestSystem::is_unknown")]
    pub system: GuestSystem,
    /// BLAKE3 of the stored bytes, if the published file was unpacked or converted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted: Option<Blake3>,
    /// Until then it does not count as unused, because a deleted VM that used it may come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_until: Option<Timestamp>,
    /// The labels of the VM whose disk it is, unless it is shared with everyone. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_for: Option<Labels>,
}

impl TemplateVersion {
    /// False if it is the disk of a VM that was outside this scope.
    pub fn is_visible_to(&self, scope: &Scope) -> bool {
        self.only_for.as_ref().is_none_or(|labels| scope.has(labels))
    }

    /// BLAKE3 of the stored bytes, by which nodes name, announce and verify the image.
    pub fn image(&self) -> Blake3 {
        self.converted.unwrap_or(self.version)
    }

    /// True if the published file is known to have this checksum.
    pub fn has(&self, checksum: Checksum) -> bool {
        checksum.is_one_of(self.sha256, self.sha512)
    }

    /// The smallest root disk of a VM that uses it. A disk image is copied whole; an installer is not copied at all.
    pub fn least_disk(&self) -> ByteSize {
        match self.format {
            ImageFormat::Qcow2 | ImageFormat::Raw => self.virtual_size,
            ImageFormat::Iso => ByteSize::ZERO,
        }
    }

    /// The system in the image: what is recorded, and otherwise what its URL and the template's name show.
    pub fn guest(&self) -> GuestSystem {
        let url = match &self.source {
            Source::Url(url) => url,
            Source::Upload | Source::Built => "",
        };
        let system = self.system.clone().or(GuestSystem::of_names(self.template.as_str(), url));
        // Baselines exist only for x86.
        GuestSystem { least_cpu: system.least_cpu.filter(|_| system.arch != Some(Arch::Aarch64)), ..system }
    }
}

/// A change of what is recorded about a template version. Its image stays the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionChange {
    pub template: TemplateName,
    pub version: Blake3,
    /// New values; those that are unknown here stay as they are.
    pub system: GuestSystem,
    /// Whether it becomes the newest version, which the template's name refers to.
    pub newest: bool,
    /// Whether it becomes visible to every scope. Since feature level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// An image's format. It is detected from the content, never from a file's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageFormat {
    /// QEMU's copy-on-write format, without backing file or external data file.
    Qcow2,
    Raw,
    /// A CD or DVD image (ISO 9660) with an installer. A VM created from it gets an empty disk, and the image in its
    /// CD drive.
    Iso,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Upload,
    Url(String),
    /// The cluster has built it in a VM. Since feature level 5.
    Built,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hardware::Baseline;

    fn version(template: &str, url: Option<&str>) -> TemplateVersion {
        TemplateVersion {
            template: TemplateName::new(template).unwrap(),
            version: Blake3::of(b""),
            sha256: Sha256([0; 32]),
            size: ByteSize::mib(1),
            virtual_size: ByteSize::gib(1),
            format: ImageFormat::Qcow2,
            source: url.map_or(Source::Upload, |url| Source::Url(url.to_owned())),
            origin: NodeId::from_random(1),
            added_at: Timestamp(0),
            sha512: None,
            converted: None,
            reserved_until: None,
            only_for: None,
            system: Default::default(),
        }
    }

    #[test]
    fn names_of_images_show_the_least_cpu() {
        let least = |name: &str| version("a", Some(&format!("https://a.example/10/{name}"))).guest().least_cpu;
        for name in [
            "Rocky-10-GenericCloud-Base.latest.x86_64.qcow2",
            "CentOS-Stream-GenericCloud-10-latest.x86_64.qcow2",
            "AlmaLinux-10-GenericCloud-latest.x86_64.qcow2",
            "rhel-10.0-x86_64-kvm.qcow2",
            "OL10U0_x86_64-kvm-b266.qcow2",
        ] {
            assert_eq!(least(name), Some(Baseline::V3), "{name}");
        }
        assert_eq!(least("AlmaLinux-10-GenericCloud-latest.x86_64_v2.qcow2"), Some(Baseline::V2));
        for name in ["Rocky-8-GenericCloud-Base-8.10-20240528.0.x86_64.qcow2", "debian-13-genericcloud-amd64.qcow2"] {
            assert_eq!(least(name), None, "{name}");
        }
        assert_eq!(least("Rocky-10-GenericCloud-Base.latest.aarch64.qcow2"), None);
        assert_eq!(version("rhel10", None).guest().least_cpu, Some(Baseline::V3));
    }

    #[test]
    fn names_of_images_contain_their_instruction_set() {
        let arch = |template: &str, url: Option<&str>| version(template, url).guest().arch;
        let debian = "https://cloud.debian.org/images/cloud/bookworm/latest/debian-12-genericcloud-arm64.qcow2?x=amd64";
        assert_eq!(arch("debian-12", Some(debian)), Some(Arch::Aarch64));
        assert_eq!(arch("a", Some("https://a.example/amd64/Rocky-9.latest.x86_64.qcow2")), Some(Arch::X86_64));
        assert_eq!(arch("a", Some("https://a.example/aarch64/disk.img")), Some(Arch::Aarch64));
        assert_eq!(arch("debian-12-arm64", None), Some(Arch::Aarch64));
        assert_eq!(arch("debian-12", None), None);
        assert_eq!(arch("charm64", None), None);
        assert_eq!(arch("amd64-and-arm64", None), None);
    }
}
