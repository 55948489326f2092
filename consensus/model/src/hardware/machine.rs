//! The machine type of a guest. QEMU keeps the hardware of each version of a machine type the same, so that a guest can
//! move between hosts with different versions of QEMU.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, str::FromStr};

/// A version of QEMU's machine type `q35`, such as `pc-q35-7.2`. Later versions are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Q35 {
    major: u16,
    minor: u16,
}

/// The beginning of QEMU's names.
const PREFIX: &str = "pc-q35-";

impl Q35 {
    pub fn parse(name: &str) -> Option<Self> {
        let (major, minor) = name.strip_prefix(PREFIX)?.split_once('.')?;
        let number = |text: &str| text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()));
        Some(Self { major: number(major)?, minor: number(minor)? })
    }
}

impl fmt::Display for Q35 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{PREFIX}{}.{}", self.major, self.minor))
    }
}

/// The machine type that a guest keeps. None means the newest one of its node at each start. Its text is then empty, so
/// that answers leave it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MachineType(pub Option<Q35>);

/// The newest machine type, in requests.
const NEWEST: &str = "newest";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a machine type: {NEWEST}, or a version of {PREFIX}, such as {PREFIX}7.2")]
pub struct MachineTypeError(String);

impl MachineType {
    /// True if the guest gets the newest machine type at each start.
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_newest(&self) -> bool {
        self.0.is_none()
    }
}

impl fmt::Display for MachineType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(version) => version.fmt(f),
            None => f.pad(""),
        }
    }
}

impl FromStr for MachineType {
    type Err = MachineTypeError;

    fn from_str(text: &str) -> Result<Self, MachineTypeError> {
        match Q35::parse(text) {
            None if text == NEWEST => Ok(Self(None)),
            None => Err(MachineTypeError(text.chars().take(80).collect())),
            version => Ok(Self(version)),
        }
    }
}

impl Serialize for MachineType {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(version) => s.collect_str(&version),
            None => s.serialize_str(NEWEST),
        }
    }
}

impl<'de> Deserialize<'de> for MachineType {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_types_are_compared_by_number() {
        let versions = ["pc-q35-10.0", "pc-q35-9.2", "pc-q35-2.12"].map(|name| Q35::parse(name).unwrap());
        assert!(versions.is_sorted_by(|a, b| a > b));
        assert_eq!(versions[0].to_string(), "pc-q35-10.0");
        for other in ["pc-q35-4.0.1", "pc-i440fx-7.2", "pc-q35-", "pc-q35-+7.2", "q35"] {
            assert_eq!(Q35::parse(other), None, "{other}");
        }
    }

    #[test]
    fn machine_type_round_trips() {
        for name in ["newest", "pc-q35-7.2"] {
            let machine: MachineType = name.parse().unwrap();
            let json = serde_json::to_string(&machine).unwrap();
            assert_eq!(json, format!("\"{name}\""));
            assert_eq!(serde_json::from_str::<MachineType>(&json).unwrap(), machine);
        }
        assert!("q35".parse::<MachineType>().is_err());
    }
}
