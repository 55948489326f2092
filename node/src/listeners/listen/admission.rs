//! Limits the number of open connections, in all and for each address.
//!
//! In: the address of a new connection. Out: a [`Place`], which the connection holds until it ends, or nothing.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

/// How many connections may be open.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) all: usize,
    pub(super) address: usize,
}

/// Counts the open connections.
#[derive(Debug)]
pub(super) struct Admission {
    limits: Limits,
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

impl Admission {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, open: Arc::default() }
    }

    /// The place of a new connection from `address`. None if there are too many connections.
    pub(super) fn admit(&self, address: IpAddr) -> Option<Place> {
        let address = counted(address);
        let mut open = self.open.lock();
        let same = open.by_address.get(&address).copied().unwrap_or(0);
        if open.all >= self.limits.all || same >= self.limits.address {
            tracing::debug!(%address, all = open.all, same, "a connection was closed, because there are too many");
            return None;
        }
        open.all += 1;
        open.by_address.insert(address, same + 1);
        Some(Place { address, open: Arc::clone(&self.open) })
    }
}

/// The address under which a connection is counted. A client with IPv6 usually has a whole /64 of addresses.
fn counted(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

/// The place of an open connection. Dropping it makes room for another.
#[derive(Debug)]
pub(super) struct Place {
    address: IpAddr,
    open: Arc<Mutex<Open>>,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.all -= 1;
        match open.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                open.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_limited_and_given_back() {
        let admission = Admission::new(Limits { all: 3, address: 2 });
        let [a, b, c] = ["192.0.2.1", "::ffff:192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
        let first = admission.admit(a).unwrap();
        let _second = admission.admit(b).unwrap();
        assert!(admission.admit(a).is_none(), "both addresses are the same");
        let third = admission.admit(c).unwrap();
        assert!(admission.admit("192.0.2.9".parse().unwrap()).is_none(), "there are three connections");
        drop((first, third));
        assert!(admission.admit(a).is_some());
        assert_eq!(admission.open.lock().by_address.len(), 1, "addresses without connections are forgotten");
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_together() {
        let [a, b, c] = ["2001:db8:0:1::1", "2001:db8:0:1:ffff::9", "2001:db8:0:2::1"].map(|ip| ip.parse().unwrap());
        assert_eq!(counted(a), counted(b));
        assert_ne!(counted(a), counted(c));
    }
}
