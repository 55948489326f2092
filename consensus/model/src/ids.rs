//! Identifiers. Each kind has its own type, so that a VM's id cannot be used in place of a node's.
//!
//! Ids are generated before a command is proposed, from random bytes that the caller passes in; nothing here draws
//! randomness. In human-readable formats (JSON, TOML) every id is text; in binary ones it is a number.

use crate::time::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, str::FromStr};
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {expected}")]
pub struct IdError {
    text: String,
    expected: &'static str,
}

/// Defines the trait implementations that all ids share; only the inner type differs.
macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $expected:literal, $parse:expr, $show:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($inner);

        impl $name {
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let show: fn(&$inner, &mut fmt::Formatter<'_>) -> fmt::Result = $show;
                show(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                let parse: fn(&str) -> Option<$name> = $parse;
                parse(text).ok_or_else(|| IdError { text: text.to_owned(), expected: $expected })
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                if s.is_human_readable() { s.collect_str(self) } else { self.0.serialize(s) }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                if d.is_human_readable() {
                    String::deserialize(d)?.parse().map_err(D::Error::custom)
                } else {
                    <$inner>::deserialize(d).map(Self)
                }
            }
        }
    };
}

fn parse_hex16(text: &str) -> Option<u64> {
    let plain = text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    plain.then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

/// Clears the top bit, because SQLite's integers are signed, and avoids zero, which is reserved for "none".
const fn positive(random: u64) -> u64 {
    let n = random & (u64::MAX >> 1);
    if n == 0 { 1 } else { n }
}

id!(
    /// A node of the cluster, for as long as it is a member. A machine that joins again gets a new id.
    NodeId(u64),
    "a node id (16 hex digits)",
    |t| parse_hex16(t).map(NodeId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A join token or an API token. The id is public, the secret is not.
    TokenId(u64),
    "a token id (16 hex digits)",
    |t| parse_hex16(t).map(TokenId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A long job of a node, such as a download.
    TaskId(u64),
    "a task id (16 hex digits)",
    |t| parse_hex16(t).map(TaskId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A snapshot of a VM. Unlike its name, the id is never used again.
    SnapshotId(u64),
    "a snapshot id (16 hex digits)",
    |t| parse_hex16(t).map(SnapshotId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A forward. The id follows from all its parts.
    ForwardId(u64),
    "a forward id (16 hex digits)",
    |t| parse_hex16(t).map(ForwardId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A rule of the firewall. The id follows from all its parts.
    RuleId(u64),
    "a rule id (16 hex digits)",
    |t| parse_hex16(t).map(RuleId),
    |n, f| write!(f, "{n:016x}")
);
id!(
    /// A VM. The id is also the name and the UUID of its libvirt domain. Its text always begins with `ec2`, because
    /// cloud-init detects EC2 by such a system UUID.
    VmId(Uuid),
    "a VM id (a UUID that begins with ec2)",
    VmId::from_text,
    |u, f| write!(f, "{u}")
);
id!(
    /// A cluster. Nodes of different clusters never communicate.
    ClusterId(Uuid),
    "a cluster id (a UUID)",
    |t| Uuid::parse_str(t).ok().map(ClusterId),
    |u, f| write!(f, "{u}")
);

impl ForwardId {
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }
}

impl RuleId {
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }
}

impl NodeId {
    /// The id for a stored number; none if the number is not a valid id.
    pub const fn new(number: u64) -> Option<Self> {
        if positive(number) == number { Some(Self(number)) } else { None }
    }

    /// Makes an id from random bits; the top bit is dropped, zero becomes one.
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }

    pub fn dns_name(self) -> String {
        format!("{self}.node.waifud.internal")
    }
}

/// openraft's storage suite creates node ids from small numbers. They are treated as random bits, so zero becomes
/// one.
#[cfg(feature = "testing")]
impl From<u64> for NodeId {
    fn from(number: u64) -> Self {
        Self::from_random(number)
    }
}

impl SnapshotId {
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }
}

impl TaskId {
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }
}

impl TokenId {
    /// The id for a stored number; none if the number is not a valid id.
    pub const fn new(number: u64) -> Option<Self> {
        if positive(number) == number { Some(Self(number)) } else { None }
    }

    /// Makes an id from random bits; the top bit is dropped, zero becomes one.
    pub const fn from_random(random: u64) -> Self {
        Self(positive(random))
    }

    /// An id with 20 bits of the time, in steps of 64 ms, and then 43 random bits. Tokens that are made together share
    /// pages of the state's file, as do their events. The time wraps around, so ids do not tell which token is older.
    pub const fn at(now: Timestamp, random: u64) -> Self {
        Self::from_random(now.0 >> 6 << 43 | random >> 21)
    }
}

impl VmId {
    /// The id for stored bytes; none if they are not a valid id.
    pub fn from_bytes(bytes: [u8; 16]) -> Option<Self> {
        let id = Self::from_random(bytes);
        (*id.as_bytes() == bytes).then_some(id)
    }

    /// A system UUID for guests that must not detect EC2. cloud-init 25.1 does that by the UUID alone, in either byte
    /// order, and prefers EC2 to a NoCloud on the network (`identify_aws` in `DataSourceEc2.py`).
    pub fn neutral_uuid(self) -> Uuid {
        let mut bytes = *self.as_bytes();
        bytes[0] &= 0x7f;
        bytes[3] &= 0x7f;
        Uuid::from_bytes(bytes)
    }

    /// Makes an id from random bytes: a version 4 UUID (RFC 9562) whose first twelve bits are `ec2`.
    pub fn from_random(mut random: [u8; 16]) -> Self {
        random[0] = 0xec;
        random[1] = 0x20 | (random[1] & 0x0f);
        Self(uuid::Builder::from_random_bytes(random).into_uuid())
    }

    fn from_text(text: &str) -> Option<Self> {
        let uuid = Uuid::parse_str(text).ok()?;
        let bytes = uuid.as_bytes();
        (bytes[0] == 0xec && bytes[1] >> 4 == 2).then_some(Self(uuid))
    }

    /// The sixteen bytes, for storage in key order.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }
}

impl ClusterId {
    /// Makes an id from random bytes: a version 4 UUID (RFC 9562).
    pub fn from_random(random: [u8; 16]) -> Self {
        Self(uuid::Builder::from_random_bytes(random).into_uuid())
    }
}

/// How often a VM's specification was changed; also the API's `ETag`. It prevents an actor with outdated data from
/// overwriting a newer change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(pub u64);

impl Generation {
    pub const FIRST: Self = Self(1);

    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_ids_of_one_moment_differ_in_their_last_43_bits() {
        let now = Timestamp(1_800_000_000_000);
        assert_eq!(TokenId::at(now, 0).0 ^ TokenId::at(now, u64::MAX).0, (1 << 43) - 1);
    }

    #[test]
    fn vm_ids_begin_with_ec2_and_are_version_4() {
        for seed in 0..=255u8 {
            let id = VmId::from_random([seed; 16]);
            let text = id.to_string();
            assert!(text.starts_with("ec2"), "{text}");
            assert_eq!(text.as_bytes()[14], b'4', "{text}");
            assert_eq!(text.parse(), Ok(id));
        }
        assert!("11111111-1111-4111-8111-111111111111".parse::<VmId>().is_err());
        let id = VmId::from_random([9; 16]);
        assert_eq!(VmId::from_bytes(*id.as_bytes()), Some(id));
        assert_eq!(VmId::from_bytes([9; 16]), None);
    }

    #[test]
    fn node_ids_round_trip_as_text_and_number() {
        let id = NodeId::from_random(u64::MAX);
        assert_eq!(id.to_string(), "7fffffffffffffff");
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"7fffffffffffffff\"");
        assert_eq!(rmp_serde::from_slice::<NodeId>(&rmp_serde::to_vec(&id).unwrap()).unwrap(), id);
        for bad in ["", "7fff", "7FFFFFFFFFFFFFFF", "zfffffffffffffff", "+fffffffffffffff"] {
            assert!(bad.parse::<NodeId>().is_err(), "{bad}");
        }
        assert_eq!(NodeId::from_random(0).get(), 1);
        assert_eq!((NodeId::new(0), NodeId::new(u64::MAX), NodeId::new(id.get())), (None, None, Some(id)));
    }
}
