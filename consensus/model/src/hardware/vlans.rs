//! The VLANs of network cards on bridges.

use super::per_card::{OfCard, PerCard};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive, str::FromStr};

/// IEEE 802.1Q reserves 0 and 4095.
const IDS: RangeInclusive<u16> = 1..=4094;
/// Longest text of one card's VLANs. It is in every copy of the VM's record.
const TEXT_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no VLAN: write 20 for an untagged one, and +30 or +30-39 for tagged ones, from 1 to 4094")]
pub struct VlanError(String);

impl VlanError {
    fn of(text: &str) -> Self {
        Self(text.chars().take(40).collect())
    }
}

/// Some VLANs, as sorted ranges that do not touch: `20+30-39`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VlanSet(Vec<RangeInclusive<u16>>);

impl VlanSet {
    pub fn every() -> Self {
        Self(vec![IDS])
    }

    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u16>> + '_ {
        self.0.iter().cloned()
    }

    pub fn first_outside(&self, other: &Self) -> Option<u16> {
        self.ranges().flatten().find(|id| !other.0.iter().any(|range| range.contains(id)))
    }
}

impl FromIterator<RangeInclusive<u16>> for VlanSet {
    fn from_iter<T: IntoIterator<Item = RangeInclusive<u16>>>(ranges: T) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.sort_by_key(|range| *range.start());
        let mut merged = Vec::<RangeInclusive<u16>>::new();
        for range in ranges {
            match merged.last_mut() {
                Some(last) if *range.start() <= last.end().saturating_add(1) => {
                    *last = *last.start()..=*last.end().max(range.end());
                }
                _ => merged.push(range),
            }
        }
        Self(merged)
    }
}

fn id(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|id| IDS.contains(id))
}

impl FromStr for VlanSet {
    type Err = VlanError;

    fn from_str(text: &str) -> Result<Self, VlanError> {
        let range = |word: &str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some(id(first)?..=id(last)?).filter(|range| !range.is_empty())
        };
        let words = text.split('+').filter(|word| !word.is_empty());
        words.map(|word| range(word).ok_or_else(|| VlanError::of(word))).collect()
    }
}

impl fmt::Display for VlanSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |range: RangeInclusive<u16>| match range.into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        f.pad(&self.ranges().map(word).collect::<Vec<_>>().join("+"))
    }
}

crate::stored_as_text!(VlanSet);

/// The VLANs of one card: `20` for an access port, `20+30-39` or `+30-39` for a trunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Vlans {
    /// The VLAN of the frames that the guest sends and gets without a tag.
    pub untagged: Option<u16>,
    pub tagged: VlanSet,
}

impl Vlans {
    /// A VLAN that is given as both is untagged.
    pub fn new(untagged: Option<u16>, tagged: &VlanSet) -> Self {
        let others = tagged.ranges().flatten().filter(|id| Some(*id) != untagged);
        Self { untagged, tagged: others.map(|id| id..=id).collect() }
    }

    pub fn all(&self) -> VlanSet {
        self.tagged.ranges().chain(self.untagged.map(|id| id..=id)).collect()
    }
}

impl FromStr for Vlans {
    type Err = VlanError;

    fn from_str(text: &str) -> Result<Self, VlanError> {
        let (first, tagged) = text.split_once('+').unwrap_or((text, ""));
        let untagged = Some(first).filter(|first| !first.is_empty());
        let untagged = untagged.map(|first| id(first).ok_or_else(|| VlanError::of(first))).transpose()?;
        let vlans = Self::new(untagged, &tagged.parse()?);
        if vlans.all() == VlanSet::default() || text.len() > TEXT_MAX { Err(VlanError::of(text)) } else { Ok(vlans) }
    }
}

impl fmt::Display for Vlans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let untagged = self.untagged.map(|id| id.to_string()).unwrap_or_default();
        let plus = if self.tagged.0.is_empty() { "" } else { "+" };
        f.pad(&format!("{untagged}{plus}{}", self.tagged))
    }
}

crate::stored_as_text!(Vlans);

impl OfCard for Vlans {
    const NONE: &'static str = "none";
}

/// For each card, in the order of the bridges, its VLANs or `none`: `none,20+30-39`.
pub type CardVlans = PerCard<Vlans>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vlans_have_one_spelling() {
        let spelled = |text: &str| text.parse::<CardVlans>().map(|vlans| vlans.to_string());
        assert_eq!(spelled("none, 20+39+30-38+10-25,+5,").unwrap(), "none,20+10-19+21-25+30-39,+5");
        for bad in ["0", "4095", "+", "30-39", "20+39-30", "x", "20+-1"] {
            assert!(spelled(bad).is_err(), "{bad}");
        }
    }
}
