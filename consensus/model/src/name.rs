//! Names that users give. Only the constructor creates them, so a value of these types is always valid.

use crate::ids::VmId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{borrow::Borrow, collections::BTreeSet, fmt, ops::Deref, str::FromStr};

/// A DNS label (RFC 1123) has at most 63 octets.
pub const LABEL_MAX: usize = 63;

/// Why a text is not a valid name. The message states the rule and how to fix the name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("a {kind} name must not be empty")]
    Empty {
        /// What the name is for: "VM", "node", "template".
        kind: &'static str,
    },
    #[error("{name:?} is {len} characters long; a {kind} name has at most 63")]
    TooLong {
        kind: &'static str,
        /// The refused text, cut to 80 characters.
        name: String,
        /// Its length in bytes.
        len: usize,
    },
    #[error("{name:?} is not a {kind} name: {why}")]
    Character { kind: &'static str, name: String, why: &'static str },
}

fn check(kind: &'static str, name: &str, dots: bool) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty { kind });
    }
    if name.len() > LABEL_MAX {
        return Err(NameError::TooLong { kind, name: name.chars().take(80).collect(), len: name.len() });
    }
    let refuse = |why| Err(NameError::Character { kind, name: name.to_owned(), why });
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || (dots && c == '.');
    if !name.chars().all(allowed) {
        return refuse(if dots {
            "only lower-case letters, digits, '-' and '.' are allowed"
        } else {
            "only lower-case letters, digits and '-' are allowed"
        });
    }
    let edge = |c: Option<char>| c.is_some_and(|c| c == '-' || c == '.');
    if edge(name.chars().next()) || edge(name.chars().next_back()) {
        return refuse("it must begin and end with a letter or a digit");
    }
    if name.contains("..") {
        return refuse("two dots must not follow each other");
    }
    Ok(())
}

/// The kinds of names differ only in their allowed characters and in the word for them in errors.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $kind:literal, dots = $dots:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
                let name = name.into();
                check($kind, &name, $dots)?;
                Ok(Self(name))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                Self::new(String::deserialize(d)?).map_err(D::Error::custom)
            }
        }
    };
}

name!(
    /// A VM's name: one DNS label, unique in the cluster, because `<vm>.waifu.internal` resolves to it.
    VmName,
    "VM",
    dots = false
);
name!(
    /// A node's name: one DNS label, unique in the cluster.
    NodeName,
    "node",
    dots = false
);
name!(
    /// The name of a machine outside the cluster that may reach the guests: one DNS label, unique in the cluster.
    PeerName,
    "peer",
    dots = false
);
name!(
    /// The name of a VM's data disk: one DNS label, unique in the VM.
    DiskName,
    "disk",
    dots = false
);
name!(
    /// A template's name: like a DNS label, dots allowed (`ubuntu-24.04`). `@` separates it from a version.
    TemplateName,
    "template",
    dots = true
);

name!(
    /// The name of a pool: one DNS label, unique on its node.
    PoolName,
    "pool",
    dots = false
);
name!(
    /// The name of a snapshot: like a DNS label, dots allowed; unique in the VM.
    SnapshotName,
    "snapshot",
    dots = true
);

name!(
    /// The name of a backup target: one DNS label, unique in the cluster.
    TargetName,
    "target",
    dots = false
);

name!(
    /// The name of a device: one DNS label, unique on its node.
    DeviceName,
    "device",
    dots = false
);

/// A set of names as a setting has it: separated by commas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names<T>(BTreeSet<T>);

impl<T> Default for Names<T> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<T> Deref for Names<T> {
    type Target = BTreeSet<T>;

    fn deref(&self) -> &BTreeSet<T> {
        &self.0
    }
}

impl<T: Ord> FromIterator<T> for Names<T> {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        Self(names.into_iter().collect())
    }
}

impl<T: Ord + FromStr> FromStr for Names<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::parse).collect()
    }
}

impl<T: fmt::Display> fmt::Display for Names<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.iter().map(T::to_string).collect::<Vec<_>>().join(","))
    }
}

impl<T: fmt::Display> Serialize for Names<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de, T: Ord + FromStr<Err: fmt::Display>> Deserialize<'de> for Names<T> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

impl PoolName {
    const DEFAULT: &str = "default";
    const OUTSIDE: &str = "outside";

    /// What stands in the place of a pool for a [user's disk](crate::import).
    pub fn outside() -> Self {
        Self(Self::OUTSIDE.to_owned())
    }

    pub fn is_outside(&self) -> bool {
        self.0 == Self::OUTSIDE
    }

    /// True for the pool in the data directory, which every node has.
    pub fn is_default(&self) -> bool {
        self.0 == Self::DEFAULT
    }
}

impl Default for PoolName {
    fn default() -> Self {
        Self(Self::DEFAULT.to_owned())
    }
}

impl TemplateName {
    /// The name that VMs without a template show.
    pub fn none() -> Self {
        Self("no-template".to_owned())
    }
}

/// The name of a host's bridge. Linux allows at most 15 bytes (`IFNAMSIZ`), no slash and no white space.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct BridgeName(String);

impl BridgeName {
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        let name = name.into();
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        match name.len() {
            0 => Err(NameError::Empty { kind: "bridge" }),
            1..=15 if name.chars().all(allowed) && name != "." && name != ".." => Ok(Self(name)),
            _ => Err(NameError::Character {
                kind: "bridge",
                name: name.chars().take(80).collect(),
                why: if name.contains(':') {
                    "a name has no ':'; in documents and the API, a VLAN is in the field vlans"
                } else {
                    "at most 15 letters, digits, '-', '_' and '.' are allowed"
                },
            }),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for BridgeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for BridgeName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        Self::new(text)
    }
}

impl<'de> Deserialize<'de> for BridgeName {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Self::new(String::deserialize(d)?).map_err(D::Error::custom)
    }
}

/// The text of an id is a valid name, and can stand wherever a name does.
impl From<VmId> for VmName {
    fn from(id: VmId) -> Self {
        Self(id.to_string())
    }
}

impl VmName {
    /// The nearest valid name, if the text has a letter or a digit: `Büro PC_1` becomes `buro-pc-1`.
    pub fn like(text: &str) -> Option<Self> {
        let text = deunicode::deunicode(text).to_ascii_lowercase();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let mut name = words.collect::<Vec<_>>().join("-");
        name.truncate(LABEL_MAX);
        Self::new(name.trim_end_matches('-')).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_refused() {
        for good in ["a", "web-1", "0", "x".repeat(63).as_str()] {
            assert!(VmName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "../x", "Web", "-a", "a-", "a.b", "a b", "a\n", "ä", "x".repeat(64).as_str()] {
            assert!(VmName::new(bad).is_err(), "{bad}");
        }
        assert!(TemplateName::new("ubuntu-24.04").is_ok());
        for bad in ["..", "a..b", ".a", "a.", "a/b", "a@b"] {
            assert!(TemplateName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn deserialized_names_are_checked() {
        assert!(serde_json::from_str::<VmName>("\"../x\"").is_err());
        assert_eq!(serde_json::from_str::<VmName>("\"ok\"").unwrap().as_str(), "ok");
    }
}
