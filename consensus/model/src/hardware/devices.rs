//! The kinds of disks and network cards that a guest sees. Guests from other hypervisors often lack virtio's drivers.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum DiskBus {
    #[default]
    Virtio,
    Scsi,
    /// SATA (AHCI), for which every system since about 2007 has a driver.
    Sata,
    /// IDE. Only the older chipset i440FX has it, so the guest gets that one whatever its machine type says.
    Ide,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum CardModel {
    #[default]
    Virtio,
    /// Intel 82574L.
    E1000e,
    /// Intel 82540EM.
    E1000,
    Rtl8139,
    /// VMware's paravirtual card.
    Vmxnet3,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{given:?} is not one of {known}")]
pub struct DeviceError {
    given: String,
    known: String,
}

pub(super) fn parse<T: Copy + fmt::Display>(all: &[T], text: &str) -> Result<T, DeviceError> {
    all.iter().copied().find(|one| one.to_string() == text).ok_or_else(|| DeviceError {
        given: text.chars().take(40).collect(),
        known: all.iter().map(T::to_string).collect::<Vec<_>>().join(", "),
    })
}

impl DiskBus {
    pub const ALL: [Self; 4] = [Self::Virtio, Self::Scsi, Self::Sata, Self::Ide];

    /// How many data disks fit on IDE: it has four places, and the root disk and the CD drive take two.
    pub const IDE_SLOTS: u8 = 2;

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_virtio(&self) -> bool {
        matches!(self, Self::Virtio)
    }

    /// Its name, which is also libvirt's.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Virtio => "virtio",
            Self::Scsi => "scsi",
            Self::Sata => "sata",
            Self::Ide => "ide",
        }
    }
}

impl CardModel {
    pub const ALL: [Self; 5] = [Self::Virtio, Self::E1000e, Self::E1000, Self::Rtl8139, Self::Vmxnet3];

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_virtio(&self) -> bool {
        matches!(self, Self::Virtio)
    }
}

impl fmt::Display for DiskBus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Display for CardModel {
    /// Its name, which is also libvirt's.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Virtio => "virtio",
            Self::E1000e => "e1000e",
            Self::E1000 => "e1000",
            Self::Rtl8139 => "rtl8139",
            Self::Vmxnet3 => "vmxnet3",
        })
    }
}

impl FromStr for DiskBus {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        parse(&Self::ALL, text)
    }
}

impl FromStr for CardModel {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        parse(&Self::ALL, text)
    }
}

crate::stored_as_text!(DiskBus);
crate::stored_as_text!(CardModel);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_device_is_answered_with_the_known_ones() {
        assert_eq!(("sata".parse(), "e1000e".parse()), (Ok(DiskBus::Sata), Ok(CardModel::E1000e)));
        let error = "nvme".parse::<DiskBus>().unwrap_err();
        assert_eq!(error.to_string(), "\"nvme\" is not one of virtio, scsi, sata, ide");
    }
}
