//! The order of turns: all candidates in every round, in a random and balanced order.
//!
//! A turn affects the next one, for example through caches, dirty pages or the processor's temperature, and a machine's
//! speed drifts. So rounds are grouped in blocks that are Latin squares by Williams' construction: within a block every
//! candidate has every position, and follows every other candidate, equally often. The assignment of candidates to rows
//! and the order of rounds are random.

use crate::stats::Rng;
use std::collections::VecDeque;

/// Generates the order of turns.
pub struct Order {
    candidates: usize,
    rng: Rng,
    ahead: VecDeque<Vec<usize>>,
}

impl Order {
    pub fn new(candidates: usize, seed: u64) -> Self {
        Self { candidates, rng: Rng(seed), ahead: VecDeque::new() }
    }

    /// The candidates of the next round in order.
    pub fn next_round(&mut self) -> Vec<usize> {
        if self.ahead.is_empty() {
            self.draw_block();
        }
        self.ahead.pop_front().unwrap_or_default()
    }

    fn draw_block(&mut self) {
        let count = self.candidates;
        let mut names: Vec<usize> = (0..count).collect();
        shuffle(&mut names, &mut self.rng);
        // 0, 1, n-1, 2, n-2, …: all differences between neighbours are distinct.
        let first: Vec<usize> =
            (0..count).map(|at| if at % 2 == 1 { at.div_ceil(2) } else { (count - at / 2) % count.max(1) }).collect();
        let mut square: Vec<Vec<usize>> =
            (0..count).map(|row| first.iter().map(|index| names[(index + row) % count]).collect()).collect();
        shuffle(&mut square, &mut self.rng);
        // With an odd number of candidates, the neighbours are only balanced together with the mirrored square.
        if count % 2 == 1 && count > 1 {
            let mut mirrored: Vec<Vec<usize>> =
                square.iter().map(|round| round.iter().rev().copied().collect()).collect();
            shuffle(&mut mirrored, &mut self.rng);
            square.extend(mirrored);
        }
        self.ahead.extend(square);
    }
}

fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    for last in (1..items.len()).rev() {
        let other = usize::try_from(rng.below(last as u64 + 1)).unwrap_or(0);
        items.swap(last, other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn rounds(candidates: usize, count: usize, seed: u64) -> Vec<Vec<usize>> {
        let mut order = Order::new(candidates, seed);
        (0..count).map(|_| order.next_round()).collect()
    }

    #[test]
    fn every_round_has_each_candidate_once() {
        for candidates in 1..8 {
            for mut round in rounds(candidates, 30, 7) {
                round.sort_unstable();
                assert_eq!(round, (0..candidates).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn positions_and_neighbours_are_balanced_within_a_block() {
        for candidates in 2..8 {
            let block = if candidates % 2 == 0 { candidates } else { 2 * candidates };
            for seed in 0..20 {
                let (mut times_at, mut after) = (BTreeMap::new(), BTreeMap::new());
                for round in rounds(candidates, block, seed) {
                    for (index, who) in round.iter().enumerate() {
                        *times_at.entry((index, *who)).or_insert(0) += 1;
                    }
                    for pair in round.windows(2) {
                        *after.entry((pair[0], pair[1])).or_insert(0) += 1;
                    }
                }
                assert_eq!(times_at.len(), candidates * candidates);
                assert!(times_at.values().all(|times| *times == block / candidates), "seed {seed}: {times_at:?}");
                assert_eq!(after.len(), candidates * (candidates - 1));
                assert!(after.values().all(|times| *times == block / candidates), "seed {seed}: {after:?}");
            }
        }
    }

    #[test]
    fn the_order_depends_on_the_seed() {
        assert_eq!(rounds(5, 40, 1), rounds(5, 40, 1));
        assert_ne!(rounds(5, 40, 1), rounds(5, 40, 2));
        let first: std::collections::BTreeSet<_> = (0..40).map(|seed| rounds(3, 1, seed)).collect();
        assert!(first.len() > 3, "the first candidate must be random");
    }
}
