//! Templates: named series of immutable image versions.

use crate::{
    digest::{Blake3, Sha256},
    hardware::Baseline,
    ids::NodeId,
    name::TemplateName,
    node::Arch,
    size::ByteSize,
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

/// One immutable version of a template. The same image may be a version of several templates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateVersion {
    /// The template that it belongs to.
    pub template: TemplateName,
    /// BLAKE3 of the stored bytes, which identifies the version.
    pub version: Blake3,
    /// SHA-256 of the same bytes, which distributions publish.
    pub sha256: Sha256,
    /// Number of stored bytes.
    pub size: ByteSize,
    /// Size of the disk that a guest sees. No VM's disk may be smaller.
    pub virtual_size: ByteSize,
    /// The image's format.
    pub format: ImageFormat,
    /// Where the image came from.
    pub source: Source,
    /// The node that added it, and so the first that has it.
    pub origin: NodeId,
    /// When it was added, in log time. A template's name without a version refers to its newest one.
    pub added_at: Timestamp,
}

impl TemplateVersion {
    /// The smallest root disk of a VM that uses it. A disk image is copied whole; an installer is not copied at all.
    #[must_use]
    pub fn least_disk(&self) -> ByteSize {
        match self.format {
            ImageFormat::Qcow2 | ImageFormat::Raw => self.virtual_size,
            ImageFormat::Iso => ByteSize::ZERO,
        }
    }

    /// The instruction set that the image is for, if the name of its file or of the template contains one.
    #[must_use]
    pub fn arch(&self) -> Option<Arch> {
        self.names().find_map(arch_in)
    }

    /// The least CPU that its guests need, if the name of its file or of the template shows that. Red Hat Enterprise
    /// Linux 10 and the distributions that are built from it do not start on older CPUs.
    #[must_use]
    pub fn least_cpu(&self) -> Option<Baseline> {
        self.names().find_map(least_cpu_in)
    }

    /// The names in its URL, and that of the template. The file's name says more than the directories before it.
    fn names(&self) -> impl Iterator<Item = &str> {
        let url = match &self.source {
            Source::Url(url) => url.split(['?', '#']).next().unwrap_or_default(),
            Source::Upload => "",
        };
        url.rsplit('/').chain([self.template.as_str()])
    }
}

/// Red Hat Enterprise Linux, and what is built from it.
const ENTERPRISE_LINUXES: [&str; 7] = ["rhel", "centos", "almalinux", "rocky", "rockylinux", "oraclelinux", "ol"];

/// The least CPU of an Enterprise Linux from version 10 on. AlmaLinux also builds one for older CPUs, with `v2` in its
/// name.
fn least_cpu_in(name: &str) -> Option<Baseline> {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric());
    // The version follows the name, either immediately or as the next number.
    let number = words.by_ref().find_map(|word| {
        let (letters, rest) = word.split_at(word.find(|c: char| c.is_ascii_digit()).unwrap_or(word.len()));
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        ENTERPRISE_LINUXES.contains(&letters).then(|| digits.parse::<u32>().ok())
    })?;
    let version = number.or_else(|| words.clone().find_map(|word| word.parse().ok()))?;
    let is_for_older = words.any(|word| word == "v2");
    (version >= 10).then_some(if is_for_older { Baseline::V2 } else { Baseline::V3 })
}

/// The names of instruction sets in the names of images.
const ARCHES: [(&str, Arch); 5] = [
    ("x86_64", Arch::X86_64),
    ("x86-64", Arch::X86_64),
    ("amd64", Arch::X86_64),
    ("aarch64", Arch::Aarch64),
    ("arm64", Arch::Aarch64),
];

/// The only instruction set that a name contains.
fn arch_in(name: &str) -> Option<Arch> {
    let name = name.to_ascii_lowercase();
    let begins_word = |at: usize| !name[..at].ends_with(|c: char| c.is_ascii_alphanumeric());
    let contains = |word: &str| name.match_indices(word).any(|(at, _)| begins_word(at));
    let mut found = ARCHES.iter().filter(|(word, _)| contains(word)).map(|(_, arch)| *arch);
    let first = found.next()?;
    found.all(|other| other == first).then_some(first)
}

/// An image's format. It is detected from the content, never from a file's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageFormat {
    /// QEMU's copy-on-write format, without backing file or external data file.
    Qcow2,
    /// A raw disk image.
    Raw,
    /// A CD or DVD image (ISO 9660) with an installer. A VM created from it gets an empty disk, and the image in its
    /// CD drive.
    Iso,
}

/// Where an image came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// Uploaded by a client.
    Upload,
    /// Downloaded from this URL.
    Url(String),
}

#[cfg(test)]
mod tests {
    use super::*;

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
        }
    }

    #[test]
    fn names_of_images_show_the_least_cpu() {
        let least = |name: &str| version("a", Some(&format!("https://a.example/10/{name}"))).least_cpu();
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
        assert_eq!(version("rhel10", None).least_cpu(), Some(Baseline::V3));
    }

    #[test]
    fn names_of_images_contain_their_instruction_set() {
        let arch = |template: &str, url: Option<&str>| version(template, url).arch();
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
