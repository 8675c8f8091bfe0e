//! A bounded map of the keys that were used last.

use std::collections::BTreeMap;

/// Keeps a key until at least `keys_min` other keys were used after its last use. It has at most twice as many.
#[derive(Debug)]
pub struct Recent<K, V> {
    keys_min: usize,
    current: BTreeMap<K, V>,
    /// The keys that were not used since `current` was last full.
    previous: BTreeMap<K, V>,
}

impl<K: Copy + Ord, V: Default> Recent<K, V> {
    pub fn new(keys_min: usize) -> Self {
        Self { keys_min, current: BTreeMap::new(), previous: BTreeMap::new() }
    }

    /// Uses a key. Its value is the default if it is new, or was forgotten.
    pub fn entry(&mut self, key: K) -> &mut V {
        if self.current.len() >= self.keys_min && !self.current.contains_key(&key) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.entry(key).or_insert_with(|| self.previous.remove(&key).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_use_stay_and_the_size_is_bounded() {
        let mut recent = Recent::<u32, u32>::new(4);
        *recent.entry(0) = 7;
        *recent.entry(1) = 8;
        for key in 2..100 {
            recent.entry(key);
            if key % 3 == 0 {
                assert_eq!(*recent.entry(0), 7, "after key {key}");
            }
            assert!(recent.current.len() + recent.previous.len() <= 8);
        }
        assert_eq!(*recent.entry(1), 0, "it was not used again");
    }
}
