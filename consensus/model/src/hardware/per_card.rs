//! Settings with a value for each network card on a bridge.

use crate::name::BridgeName;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, str::FromStr};

pub trait OfCard: Clone + fmt::Display + FromStr<Err: fmt::Display> {
    /// The word for a card without a value.
    const NONE: &'static str;

    fn read(word: &str) -> Result<Self, Self::Err> {
        word.parse()
    }
}

/// The values in the order of the bridges, separated by commas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PerCard<T>(Vec<Option<T>>);

impl<T> Default for PerCard<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: OfCard> PerCard<T> {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, card: usize) -> Option<T> {
        self.0.get(card)?.clone()
    }

    pub fn chosen(&self) -> impl Iterator<Item = T> {
        self.0.iter().flatten().cloned()
    }

    /// The values after a change of the bridges. Each stays with its bridge, or with its card if no card is added or
    /// removed.
    pub fn following(&self, before: &[BridgeName], after: &[BridgeName]) -> Self {
        if before.len() == after.len() {
            return self.clone();
        }
        let mut cards: Vec<_> = before.iter().zip(&self.0).collect();
        after.iter().map(|bridge| cards.remove(cards.iter().position(|(old, _)| *old == bridge)?).1.clone()).collect()
    }

    /// Why these are too many for a VM with this many cards.
    pub(crate) fn excess(&self, cards: usize) -> Option<String> {
        (self.0.len() > cards).then(|| format!("{} given, for {cards} network cards on bridges", self.0.len()))
    }
}

impl<T> FromIterator<Option<T>> for PerCard<T> {
    fn from_iter<I: IntoIterator<Item = Option<T>>>(values: I) -> Self {
        let mut values = Vec::from_iter(values);
        while values.pop_if(|value| value.is_none()).is_some() {}
        Self(values)
    }
}

impl<T: OfCard> FromStr for PerCard<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        let one = |word: &str| Some(word.trim()).filter(|word| !["", T::NONE].contains(word)).map(T::read).transpose();
        text.split(',').map(one).collect()
    }
}

impl<T: OfCard> fmt::Display for PerCard<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |value: &Option<T>| value.as_ref().map_or_else(|| T::NONE.to_owned(), T::to_string);
        f.pad(&self.0.iter().map(word).collect::<Vec<_>>().join(","))
    }
}

impl<T: OfCard> Serialize for PerCard<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de, T: OfCard> Deserialize<'de> for PerCard<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
