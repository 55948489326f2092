//! Small sets with one letter for each member, for texts that every node gossips.

use super::ObservedError;
use std::{fmt, marker::PhantomData, str::FromStr};

/// A type with at most eight values, each with a letter.
pub trait Letter: Copy + Eq + 'static {
    /// All values with their letters, in the order in which they are written.
    const ALL: &'static [(Self, char)];
}

/// A set of such values. Its text has a letter for each; `-` is the empty set.
#[derive(Debug, PartialEq, Eq)]
pub struct LetterSet<T>(u8, PhantomData<T>);

impl<T> Clone for LetterSet<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for LetterSet<T> {}

impl<T> Default for LetterSet<T> {
    fn default() -> Self {
        Self::NONE
    }
}

impl<T> LetterSet<T> {
    pub const NONE: Self = Self(0, PhantomData);

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl<T: Letter> LetterSet<T> {
    fn bit(one: T) -> u8 {
        T::ALL.iter().position(|(member, _)| *member == one).map_or(0, |at| 1 << at)
    }

    #[must_use]
    pub fn and(self, one: T) -> Self {
        Self(self.0 | Self::bit(one), PhantomData)
    }

    pub fn has(self, one: T) -> bool {
        self.0 & Self::bit(one) != 0
    }

    /// All members, in a fixed order.
    pub fn iter(self) -> impl Iterator<Item = T> {
        T::ALL.iter().map(|(one, _)| *one).filter(move |one| self.has(*one))
    }
}

impl<T: Letter> FromIterator<T> for LetterSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        all.into_iter().fold(Self::NONE, Self::and)
    }
}

impl<T: Letter> fmt::Display for LetterSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("-");
        }
        T::ALL.iter().filter(|(one, _)| self.has(*one)).try_for_each(|(_, letter)| write!(f, "{letter}"))
    }
}

impl<T: Letter> FromStr for LetterSet<T> {
    type Err = ObservedError;

    /// Ignores unknown letters, which come from newer versions.
    fn from_str(text: &str) -> Result<Self, ObservedError> {
        if !text.chars().all(|c| c == '-' || c.is_ascii_lowercase()) {
            return Err(ObservedError(text.chars().take(80).collect()));
        }
        let known = |letter| T::ALL.iter().find(|(_, known)| *known == letter).map(|(one, _)| *one);
        Ok(text.chars().filter_map(known).collect())
    }
}
