//! MAC addresses that users choose for network cards on bridges, such as those that a VM had elsewhere.

use super::{BRIDGES_MAX, bridge_mac};
use crate::{
    name::BridgeName,
    vm::{Mac, MacError},
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

const AUTO: &str = "auto";

/// For each card, in the order of the bridges, its address or `auto`: `auto,52:54:00:12:34:56`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CardMacs(Vec<Option<Mac>>);

impl CardMacs {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The chosen address of a card.
    pub fn of(&self, card: usize) -> Option<Mac> {
        *self.0.get(card)?
    }

    pub fn chosen(&self) -> impl Iterator<Item = Mac> {
        self.0.iter().flatten().copied()
    }

    /// The addresses after a change of the bridges. Each stays with its bridge, or with its card if no card is added or
    /// removed.
    pub fn following(&self, before: &[BridgeName], after: &[BridgeName]) -> Self {
        if before.len() == after.len() {
            return self.clone();
        }
        let mut cards: Vec<_> = before.iter().zip(&self.0).collect();
        after.iter().map(|bridge| *cards.remove(cards.iter().position(|(old, _)| *old == bridge)?).1).collect()
    }

    /// Why a VM with this many cards cannot have these addresses.
    pub(crate) fn flaw(&self, cards: usize) -> Option<String> {
        if self.0.len() > cards {
            return Some(format!("{} given, for {cards} network cards on bridges", self.0.len()));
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

impl FromIterator<Option<Mac>> for CardMacs {
    fn from_iter<T: IntoIterator<Item = Option<Mac>>>(macs: T) -> Self {
        let mut macs = Vec::from_iter(macs);
        while macs.pop_if(|mac| mac.is_none()).is_some() {}
        Self(macs)
    }
}

impl FromStr for CardMacs {
    type Err = MacError;

    /// Also accepts addresses as Windows writes them, with hyphens.
    fn from_str(text: &str) -> Result<Self, MacError> {
        let one = |word: &str| match word.trim() {
            "" | AUTO => Ok(None),
            mac => mac.replace('-', ":").parse().map(Some),
        };
        text.split(',').map(one).collect()
    }
}

impl fmt::Display for CardMacs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<_> = self.0.iter().map(|mac| mac.map_or_else(|| AUTO.to_owned(), String::from)).collect();
        f.pad(&words.join(","))
    }
}

crate::stored_as_text!(CardMacs);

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
