//! Stores addresses and networks of both families as lists of bytes, whose length tells the family.
//!
//! That is the form of the IPv4 types. `IpAddr` and `IpNet` would add a tag, which earlier formats do not have.

use ipnet::IpNet;
use serde::{
    Deserialize as _, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};
use std::{collections::BTreeSet, net::IpAddr};

pub(crate) trait Untagged: Serialize + DeserializeOwned {
    type Stored: Serialize + DeserializeOwned;
    fn store(&self) -> Self::Stored;
    fn load(stored: &Self::Stored) -> Option<Self>;
}

pub(crate) fn serialize<T: Untagged, S: Serializer>(value: &T, s: S) -> Result<S::Ok, S::Error> {
    if s.is_human_readable() { value.serialize(s) } else { value.store().serialize(s) }
}

pub(crate) fn deserialize<'de, T: Untagged, D: Deserializer<'de>>(d: D) -> Result<T, D::Error> {
    if d.is_human_readable() {
        return T::deserialize(d);
    }
    T::load(&T::Stored::deserialize(d)?).ok_or_else(|| D::Error::custom("not an IP address or network"))
}

/// An address from its 4 or 16 bytes.
pub fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn bytes(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

impl Untagged for Option<IpAddr> {
    type Stored = Option<Vec<u8>>;

    fn store(&self) -> Self::Stored {
        self.map(bytes)
    }

    fn load(stored: &Self::Stored) -> Option<Self> {
        stored.as_deref().map_or(Some(None), |bytes| ip_address(bytes).map(Some))
    }
}

impl Untagged for IpNet {
    type Stored = Vec<u8>;

    fn store(&self) -> Self::Stored {
        [bytes(self.addr()), vec![self.prefix_len()]].concat()
    }

    fn load(stored: &Self::Stored) -> Option<Self> {
        let (length, bytes) = stored.split_last()?;
        Self::new(ip_address(bytes)?, *length).ok()
    }
}

impl Untagged for BTreeSet<IpNet> {
    type Stored = Vec<Vec<u8>>;

    fn store(&self) -> Self::Stored {
        self.iter().map(IpNet::store).collect()
    }

    fn load(stored: &Self::Stored) -> Option<Self> {
        stored.iter().map(IpNet::load).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::forward::{Forward, ForwardTarget};
    use rmp_serde::{from_slice, to_vec};

    #[test]
    fn ipv4_keeps_its_stored_form_and_ipv6_returns() {
        let forward = |at: &str, from: &str| Forward {
            target: ForwardTarget::Cluster,
            at: at.parse().ok(),
            ports: None,
            from: [from.parse().unwrap()].into(),
        };
        let (at, from) = (std::net::Ipv4Addr::new(192, 168, 1, 200), "10.0.0.0/8".parse::<ipnet::Ipv4Net>().unwrap());
        let of_format_4 = to_vec(&(ForwardTarget::Cluster, at, (), [from])).unwrap();
        assert_eq!(to_vec(&forward("192.168.1.200", "10.0.0.0/8")).unwrap(), of_format_4);
        for one in [forward("192.168.1.200", "10.0.0.0/8"), forward("::50", "2001:db8::/32"), forward("", "::/0")] {
            assert_eq!(from_slice::<Forward>(&to_vec(&one).unwrap()).unwrap(), one);
        }
    }
}
