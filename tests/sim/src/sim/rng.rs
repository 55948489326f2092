//! The simulation's random number generator. Its output for a seed must not depend on the version of any library.

use std::{ops::Range, time::Duration};

/// `SplitMix64` (Steele, Lea and Flood 2014), which is small and good enough to choose faults.
#[derive(Debug, Clone)]
pub struct SimRng(u64);

impl SimRng {
    /// A generator whose output is determined by `seed`.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A separate generator for one purpose, so that its use does not change the numbers elsewhere.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self(self.number())
    }

    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number in the range, or its start if it is empty.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        let wide = range.end.saturating_sub(range.start).max(1);
        range.start + self.number() % wide
    }

    /// True with a probability of `chance` in a thousand.
    pub fn permille(&mut self, chance: u64) -> bool {
        self.within(0..1000) < chance
    }

    /// A random element, if there is one.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let at = usize::try_from(self.within(0..from.len() as u64)).ok()?;
        from.get(at)
    }

    /// A duration within the range of milliseconds.
    pub fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.within(range))
    }

    pub fn bytes(&mut self) -> [u8; 16] {
        let (high, low) = (self.number(), self.number());
        ((u128::from(high) << 64) | u128::from(low)).to_be_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_for_a_seed_never_changes() {
        let mut rng = SimRng::new(7);
        let throws = [rng.number(), rng.number()];
        assert_eq!(throws, [0x63cb_e1e4_5932_0dd7, 0x044c_3cd7_f43c_661c]);
        assert!((0..1000).all(|_| (3..5).contains(&rng.within(3..5))));
        assert_eq!(rng.pick::<u8>(&[]), None);
    }
}
