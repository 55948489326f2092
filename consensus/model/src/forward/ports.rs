//! The ports of a forward, and those that a token lists. All are stored as their text.

use super::Forward;
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr, str::FromStr};

/// The most ports of a range that leads to other numbers. The packet filter needs an entry for each.
const SHIFTED_MAX: u16 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// Both ends belong to it, and none is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

/// `8080:80`, `53/udp` or `5000-5010`: the ports to which clients connect, and those of the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ports {
    pub outer: PortRange,
    pub protocol: Protocol,
    /// As many as `outer`.
    pub inner: PortRange,
}

/// What a token with a scope may forward: ports of the hosts, in both protocols, or all of a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    Ports(PortRange),
    Address(IpAddr),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortsError {
    #[error("write ports from 1 to 65535 as 443, as 8080:80 for another one in the guest, as 53/udp, or as 5000-5010")]
    Form,
    #[error("write the ports without an address, as 8080:80; only a floating address is given, with --at")]
    WithAddress,
    #[error("the protocol is tcp or udp; for both, give the ports twice")]
    Protocol,
    #[error("both sides of the colon need the same number of ports")]
    Unequal,
    #[error("a range that leads to other numbers has at most {SHIFTED_MAX} ports")]
    TooMany,
    #[error("write a port, a range such as 8000-8099, or a floating address")]
    Grant,
}

impl PortRange {
    pub const fn contains(self, port: u16) -> bool {
        self.first <= port && port <= self.last
    }

    pub fn iter(self) -> impl Iterator<Item = u16> {
        self.first..=self.last
    }
}

impl Ports {
    /// Refuses a list in which two overlap.
    pub fn check_distinct(all: &[Self]) -> Result<(), String> {
        let twice = all.iter().enumerate().find(|(at, one)| all[..*at].iter().any(|earlier| earlier.overlaps(**one)));
        twice.map_or(Ok(()), |(_, twice)| Err(format!("{}/{} is given twice", twice.outer, twice.protocol)))
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.protocol == other.protocol && self.outer.first <= other.outer.last && other.outer.first <= self.outer.last
    }
}

impl Grant {
    /// Whether these grants together allow a forward.
    pub fn allow<'a>(grants: impl IntoIterator<Item = &'a Self> + Copy, forward: &Forward) -> bool {
        let has_port = |port| grants.into_iter().any(|grant| matches!(grant, Self::Ports(all) if all.contains(port)));
        match forward.at {
            Some(at) => grants.into_iter().any(|grant| *grant == Self::Address(at)),
            None => forward.ports.is_some_and(|ports| ports.outer.iter().all(has_port)),
        }
    }
}

impl FromStr for PortRange {
    type Err = PortsError;

    fn from_str(text: &str) -> Result<Self, PortsError> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(Self { first, last }),
            _ => Err(PortsError::Form),
        }
    }
}

impl FromStr for Ports {
    type Err = PortsError;

    fn from_str(text: &str) -> Result<Self, PortsError> {
        let (ranges, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (outer, inner) = ranges.split_once(':').unwrap_or((ranges, ranges));
        if outer.parse::<IpAddr>().is_ok() || outer.starts_with('[') {
            return Err(PortsError::WithAddress);
        }
        let outer: PortRange = outer.parse()?;
        let inner: PortRange = inner.parse()?;
        let protocol = match protocol.trim().to_ascii_lowercase().as_str() {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            _ => return Err(PortsError::Protocol),
        };
        match outer.last - outer.first {
            more if more != inner.last - inner.first => Err(PortsError::Unequal),
            more if more >= SHIFTED_MAX && outer != inner => Err(PortsError::TooMany),
            _ => Ok(Self { outer, protocol, inner }),
        }
    }
}

impl FromStr for Grant {
    type Err = PortsError;

    fn from_str(text: &str) -> Result<Self, PortsError> {
        text.parse().map(Self::Address).or_else(|_| text.parse().map(Self::Ports)).map_err(|_| PortsError::Grant)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { outer, protocol, inner } = self;
        if outer == inner { write!(f, "{outer}/{protocol}") } else { write!(f, "{outer}:{inner}/{protocol}") }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ports(ports) => ports.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

crate::stored_as_text!(Ports);
crate::stored_as_text!(Grant);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_have_one_spelling() {
        let read = |text: &str| text.parse::<Ports>().map(String::from);
        for (text, spelled) in [("8080:80", "8080:80/tcp"), ("53:53/UDP", "53/udp"), ("1-9:11-19", "1-9:11-19/tcp")] {
            assert_eq!(read(text).unwrap(), spelled);
        }
        assert_eq!(read("1-65535").unwrap(), "1-65535/tcp");
        for text in ["", "0", "65536", "9-1", "http", "1:2:3"] {
            assert_eq!(read(text), Err(PortsError::Form), "{text}");
        }
        assert_eq!(read("192.168.1.50:80:80"), Err(PortsError::WithAddress));
        assert_eq!(read("1/sctp"), Err(PortsError::Protocol));
        assert_eq!(read("1-9:80"), Err(PortsError::Unequal));
        assert_eq!(read("1-1001:2-1002"), Err(PortsError::TooMany));
    }
}
