//! MAC addresses that users choose for network cards on bridges, such as those that a VM had elsewhere.

use super::{
    BRIDGES_MAX, bridge_mac,
    per_card::{OfCard, PerCard},
};
use crate::vm::{Mac, MacError};

/// For each card, in the order of the bridges, its address or `auto`: `auto,52:54:00:12:34:56`.
pub type CardMacs = PerCard<Mac>;

impl OfCard for Mac {
    const NONE: &'static str = "auto";

    /// Also accepts addresses as Windows writes them, with hyphens.
    fn read(word: &str) -> Result<Self, MacError> {
        word.replace('-', ":").parse()
    }
}

impl CardMacs {
    /// Why a VM with this many cards cannot have these addresses.
    pub(crate) fn flaw(&self, cards: usize) -> Option<String> {
        if let Some(why) = self.excess(cards) {
            return Some(why);
        }
        self.chosen().find_map(|mac| {
            let why = match mac {
                _ if mac.0[0] & 1 == 1 || mac.0 == [0; 6] => "is not the address of a single card",
                // libvirt gives the host's end of a card this first octet.
                _ if mac.0[0] == 0xfe || is_bridge_mac(mac) => "is in a reserved range",
                _ if self.chosen().filter(|other| *other == mac).count() > 1 => "is given twice",
                _ => return None,
            };
            Some(format!("{mac} {why}"))
        })
    }
}

/// Whether [`bridge_mac`] can return this address.
pub fn is_bridge_mac(mac: Mac) -> bool {
    (0..).take(BRIDGES_MAX).any(|card| bridge_mac(mac.last_octets(), card) == mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_stays_with_its_bridge() {
        let macs: CardMacs = "auto, 00-15-5D-01-02-03,auto".parse().unwrap();
        assert_eq!(macs.to_string(), "auto,00:15:5d:01:02:03");
        let bridges = ["br0", "br1"].map(|name| name.parse().unwrap());
        assert_eq!(macs.following(&bridges, &bridges[1..]).to_string(), "00:15:5d:01:02:03");
        assert!(macs.following(&bridges, &bridges[..1]).is_empty());
    }

    #[test]
    fn unusable_addresses_are_refused() {
        let flaw = |text: &str| text.parse::<CardMacs>().unwrap().flaw(2);
        assert_eq!(flaw("52:54:00:12:34:56"), None);
        for text in
            ["01:00:5e:00:00:01", "56:54:0a:4d:01:02", "02:00:00:00:00:01,02:00:00:00:00:01", ",,02:00:00:00:00:01"]
        {
            assert!(flaw(text).is_some(), "{text}");
        }
    }
}
