//! Random numbers. The same seed gives the same sequence on every machine.

use std::time::Duration;

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A step of Splitmix64 (Steele, Lea, Flood: "Fast Splittable Pseudorandom Number Generators").
#[inline]
pub fn mix(state: u64) -> u64 {
    let mut mixed = state.wrapping_add(STEP);
    mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

/// Splitmix64: small, and sufficient for tests and simulations. Not for secrets.
#[derive(Clone, Debug)]
pub struct Rng(pub u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Creates an independent generator, so that the draws of one part do not affect another.
    pub fn fork(&mut self) -> Rng {
        Rng(self.draw())
    }

    #[inline]
    pub fn draw(&mut self) -> u64 {
        let drawn = mix(self.0);
        self.0 = self.0.wrapping_add(STEP);
        drawn
    }

    /// Returns a number below `sides`, or zero if `sides` is zero.
    #[inline]
    pub fn below(&mut self, sides: u64) -> u64 {
        self.draw() % sides.max(1)
    }

    /// Like [`Self::below`], for lengths and positions.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// Returns a number between 1 and `max`, mostly a small one.
    pub fn small(&mut self, max: usize) -> usize {
        let magnitude = self.index(max.max(1).ilog2() as usize + 1);
        (1 + self.index(1 << magnitude)).min(max.max(1))
    }

    /// Returns random bytes, eight from each draw.
    pub fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend_from_slice(&self.draw().to_be_bytes());
        }
        bytes.truncate(count);
        bytes
    }

    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most.saturating_sub(least) + 1)
    }

    #[inline]
    pub fn per_mille(&mut self, chances: u64) -> bool {
        self.below(1_000) < chances
    }

    #[inline]
    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns a duration. Short ones are more likely, as for network delays.
    pub fn span(&mut self, least: Duration, most: Duration) -> Duration {
        let width = u64::try_from(most.saturating_sub(least).as_micros()).unwrap_or(u64::MAX);
        let (one, two) = (self.below(width.saturating_add(1)), self.below(width.saturating_add(1)));
        least + Duration::from_micros(one.min(two))
    }

    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> Option<&'a T> {
        of.get(self.index(of.len()))
    }

    /// Returns a random 16-byte id.
    pub fn identity(&mut self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.draw().to_be_bytes());
        bytes[8..].copy_from_slice(&self.draw().to_be_bytes());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_numbers_in_the_whole_range() {
        let draw = |seed| {
            let mut rng = Rng::new(seed);
            [rng.draw(), rng.draw()]
        };
        assert_eq!(draw(1), draw(1));
        // The recorded seeds of the simulator depend on this sequence.
        assert_eq!(draw(0), [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
        assert_eq!(Rng(0).bytes(9), [0xe2, 0x20, 0xa8, 0x39, 0x7b, 0x1d, 0xcd, 0xaf, 0x6e]);
        assert_ne!(draw(1), draw(2));
        let mut rng = Rng::new(7);
        let mut seen = [false; 6];
        (0..200).for_each(|_| seen[rng.index(6)] = true);
        assert_eq!(seen, [true; 6]);
        assert!((0..200).all(|_| (1..=5).contains(&rng.small(5))));
    }
}
